package main

import (
	"fmt"
	"path/filepath"
	"strings"
)

const nvmetDir = "/sys/kernel/config/nvmet"

// nvme is a namespace over TCP with the kernel's own multipath. The options are those of "nvme connect".
func nvme(paths int, options ...string) step {
	return func(t *trial) {
		t.backing = t.newFile(".img")
		nqn := "nqn.2026-01.test:" + t.Name
		subsystem := nvmetDir + "/subsystems/" + nqn
		t.Set(subsystem, "attr_allow_any_host=1", "namespaces/1/device_path="+t.backing, "namespaces/1/buffered_io=1", "namespaces/1/enable=1")
		for range paths {
			address := t.newPath()
			port := fmt.Sprintf("%s/ports/%d", nvmetDir, t.guest.addresses)
			t.Set(port, "addr_adrfam=ipv4", "addr_trtype=tcp", "addr_traddr="+address, "addr_trsvcid=4420")
			t.Symlink(subsystem, port+"/subsystems/"+nqn)
			t.Write("/dev/nvme-fabrics", strings.Join(append([]string{"transport=tcp,trsvcid=4420,traddr=" + address, "nqn=" + nqn}, options...), ","))
			controller := t.AwaitFile("/sys/class/nvme/*", func(dir string) bool { return strings.HasPrefix(t.Read(dir+"/address"), "traddr="+address+",") })
			t.AwaitFile(controller+"/nvme*n1", nil)
			t.disks = append(t.disks, filepath.Base(controller))
		}
		namespace := t.AwaitFile("/sys/class/nvme-subsystem/*/nvme*n1", func(dir string) bool { return t.Read(dir+"/device/subsysnqn") == nqn })
		t.source = t.AwaitDevice(filepath.Base(namespace))
	}
}

// anaState is how the target announces a takeover.
func anaState(state string) step {
	return func(t *trial) {
		port := t.AwaitFile(nvmetDir+"/ports/*", func(dir string) bool { return t.Read(dir+"/addr_traddr") == t.paths[0] })
		t.Write(port+"/ana_groups/1/ana_state", state)
	}
}

// disconnect is what "nvme disconnect" does.
func disconnect(t *trial) { t.Write("/sys/class/nvme/"+t.disks[0]+"/delete_controller", "1") }
