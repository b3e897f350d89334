package nodemonitor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

// unmount lets the monitor see the volume, and then removes it as the kubelet does.
func (m *machine) unmount() {
	m.t.Helper()
	_, err := m.volumes()
	m.must(err)
	m.mounts = func() ([]*mountinfo.Info, error) { return nil, nil }
	m.must(os.Remove(m.dataFile()))
}

func TestWhatTheKernelKeepsOfADevice(t *testing.T) {
	for name, tc := range map[string]struct {
		entries []string
		want    string
		// findable is true if a monitor that never saw the volume finds the leftover too.
		findable bool
	}{
		"an idle device":        {entries: []string{"sys/devices/dm-0/inflight =        0        0"}},
		"an ext4 superblock":    {[]string{"sys/fs/ext4/dm-0/"}, "not finished unmounting the filesystem on dm-0", true},
		"an ext4 journal":       {[]string{"proc/fs/jbd2/dm-0-8/"}, "not finished unmounting", true},
		"an XFS superblock":     {[]string{"sys/fs/xfs/dm-0/"}, "not finished unmounting", true},
		"a map that queues":     {mapOn("mpath-36", "transport-offline"), "queued on the device dm-0", true},
		"requests in flight":    {[]string{"sys/devices/dm-0/inflight =        0        1"}, "queued on the device dm-0", false},
		"a device on top of it": {[]string{"sys/devices/dm-0/holders/dm-1/"}, "another device is built on", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mountDevice("dm-0")
			m.unmount()
			m.lay(tc.entries...)
			m.wantLeft("after the unmount", tc.want)
			if tc.findable || tc.want == "" {
				m.restart()
				m.wantLeft("after a restart", tc.want)
			}
		})
	}
}

// The kubelet is writing or removing the file while the monitor lists the volumes.
func TestAnUnreadableDataFileDoesNotHideTheDevice(t *testing.T) {
	m := newMachine(t)
	m.mountDevice("sda")
	m.lay("sys/fs/ext4/sda/")
	m.want("at first", "")
	m.must(os.Truncate(m.dataFile(), 0))
	m.unmount()
	m.wantLeft("while the unmount hangs", "not finished unmounting")
}

func TestAnotherDiskGetsTheDevicesName(t *testing.T) {
	m := newMachine(t)
	m.mountDevice("sda")
	m.lay("sys/devices/sda/diskseq = 7", "sys/fs/ext4/sda/")
	m.unmount()
	m.wantLeft("on the same disk", "not finished unmounting")
	m.lay("sys/devices/sda/diskseq = 8")
	m.wantLeft("on another disk", "")
	m.wantLeft("a minute later", "")
}

func TestAVolumeThatIsADirectoryOfADiskInUse(t *testing.T) {
	m := newMachine(t)
	m.mountDevice("sda")
	list, err := m.mounts()
	m.must(err)
	list[0].Root = "/volumes/1"
	m.mounts = func() ([]*mountinfo.Info, error) { return list, nil }
	m.lay("sys/fs/ext4/sda/", "proc/1/mountinfo = 36 35 8:0 / /mnt/pool rw - ext4 /dev/sda rw")
	m.unmount()
	m.wantLeft("while the disk stays mounted", "")
}

func TestWhatTheKernelKeepsOfANetworkFilesystem(t *testing.T) {
	for fsType, state := range map[string]string{"nfs": "0:50", "ceph": "ceph-2", "cifs": "cifs-2"} {
		for _, restart := range []bool{false, true} {
			m := newMachine(t)
			m.mount("0:50", fsType, "server:/a")
			m.lay("sys/class/bdi/"+state+"/", "sys/class/bdi/"+strings.NewReplacer("50", "51", "2", "1").Replace(state)+"/",
				"proc/1/mountinfo = 36 35 0:51 / /other rw - "+fsType+" other:/b rw")
			m.unmount()
			if restart {
				m.restart()
			}
			m.wantLeft("after a lazy unmount of "+fsType, "the kernel")
			m.must(os.Remove(filepath.Join(m.sys, "class/bdi", state)))
			m.wantLeft("once "+fsType+" has ended", "")
		}
	}
}

func TestANodeThatIsAContainer(t *testing.T) {
	for name, want := range map[string]string{"kubelet": "", "k3s-agent": "", "ha-sidecar": "run its pod with hostPID"} {
		m := newMachine(t)
		m.unmount()
		m.lay("proc/self/ns/pid -> pid:[4026532501]", "proc/120/comm = "+name)
		m.wantLeft("beside the process "+name, want)
	}
}

func TestNothingIsCleanWithoutSysfs(t *testing.T) {
	m := newMachine(t)
	m.unmount()
	m.must(os.RemoveAll(m.sys))
	m.wantLeft("without sysfs", "cannot see the node's devices")
}

func TestSubPathsOnNFS(t *testing.T) {
	share := func(source string) *mountinfo.Info {
		return &mountinfo.Info{Minor: 50, FSType: "nfs4", Root: "/", Source: source}
	}
	for source, want := range map[string]bool{"srv:/a": true, "srv:/a/sub": true, "srv:/ab": false, "srv:/": false} {
		if got := filesystemOf(share("srv:/a")).mountedBy(share(source)); got != want {
			t.Errorf("%s is a mount of srv:/a: %v, want %v", source, got, want)
		}
	}
}

func TestARawBlockVolumeIsStagedWhileTheKubeletHasItsData(t *testing.T) {
	m := newMachine(t)
	if m.staged("raw") {
		t.Error("an unknown volume counts as staged")
	}
	m.lay(blockVolumes + `/pv-raw/data/vol_data.json = {"driverName":"` + driver + `","volumeHandle":"raw"}`)
	if !m.staged("raw") || m.staged("other") {
		t.Errorf("staged: raw %v, other %v; want only raw", m.staged("raw"), m.staged("other"))
	}
}
