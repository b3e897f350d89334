package cephnode

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
)

const (
	driver     = "csi.ceph.test"
	keyPath    = "/etc/ceph/key"
	kubeletDir = "/var/lib/kubelet"
	pluginsDir = kubeletDir + "/plugins/kubernetes.io/csi"
	rbdBus     = "/sys/bus/rbd"
)

// Mount is a volume, and how the node connects to it.
type Mount struct {
	miniceph.Volume
	// Msgr1 chooses Ceph's older protocol, on port 6789, in place of msgr2 on port 3300.
	Msgr1 bool
}

// paths has the places of a volume in the kubelet's directory. A raw volume has no staging mount.
type paths struct {
	pod, staging string
	dataFiles    []string
}

func pathsOf(v miniceph.Volume) paths {
	if v.Kind == miniceph.Raw {
		const devices = pluginsDir + "/volumeDevices"
		return paths{pod: filepath.Join(devices, "publish", v.Name, v.Name), dataFiles: []string{filepath.Join(devices, v.Name, "data/vol_data.json")}}
	}
	pod := filepath.Join(kubeletDir, "pods", v.Name, "volumes/kubernetes.io~csi", v.Name)
	staging := fmt.Sprintf("%s/%s/%x", pluginsDir, driver, sha256.Sum256([]byte(v.Name)))
	return paths{pod + "/mount", staging + "/globalmount", []string{pod + "/vol_data.json", staging + "/vol_data.json"}}
}

// kubelet does the work of the kubelet and of ceph-csi's node plugin. Node documents its methods.
type kubelet struct{ ctx context.Context }

func (k kubelet) Run(line string, output *string) error {
	s := &guestos.Script{Ctx: k.ctx, Name: "run"}
	*output = s.Output(s.Command(line))
	return s.Err
}

func (kubelet) Sync(bool, *bool) error {
	unix.Sync()
	return nil
}

func (k kubelet) Publish(m Mount, _ *bool) error {
	s, p := &guestos.Script{Ctx: k.ctx, Name: m.Name}, pathsOf(m.Volume)
	mon, mode := miniceph.Address+":3300", "prefer-crc"
	if m.Msgr1 {
		mon, mode = miniceph.Address+":6789", "legacy"
	}
	options := fmt.Sprintf("name=%s,secret=%s,ms_mode=%s", miniceph.User, s.Read(keyPath), mode)
	mapImage := func() string {
		s.Write(rbdBus+"/add_single_major", strings.Join([]string{mon, options, miniceph.Pool, m.Name}, " "))
		return s.AwaitDevice("rbd" + deviceID(s, m.Volume))
	}
	for _, file := range p.dataFiles {
		s.Write(file, fmt.Sprintf(`{"driverName":%q,"volumeHandle":%q,"specVolID":%[2]q}`, driver, m.Name))
	}
	switch m.Kind {
	case miniceph.Raw:
		s.Write(p.pod, "")
		s.Mount(mapImage(), p.pod, "", unix.MS_BIND, "")
		return s.Err
	case miniceph.Ext4:
		s.Mount(mapImage(), s.Mkdir(p.staging), "ext4", 0, "")
	case miniceph.CephFS:
		s.Mount(mon+":/"+m.Name, s.Mkdir(p.staging), "ceph", 0, options)
	}
	s.Mount(p.staging, s.Mkdir(p.pod), "", unix.MS_BIND, "")
	return s.Err
}

func (k kubelet) Unpublish(v miniceph.Volume, _ *bool) error {
	s, p := &guestos.Script{Ctx: k.ctx, Name: v.Name}, pathsOf(v)
	p.unmount(s)
	if id := deviceID(s, v); id != "" {
		retryWhileBusy(s, "unmapping rbd"+id, func() error { return os.WriteFile(rbdBus+"/remove_single_major", []byte(id), 0) })
	}
	p.removeFiles(s)
	return s.Err
}

func (k kubelet) Forget(v miniceph.Volume, _ *bool) error {
	s, p := &guestos.Script{Ctx: k.ctx, Name: v.Name}, pathsOf(v)
	p.unmount(s)
	p.removeFiles(s)
	return s.Err
}

func (p paths) unmount(s *guestos.Script) {
	for _, path := range []string{p.pod, p.staging} {
		if path != "" && strings.Contains(s.Read("/proc/self/mountinfo"), path+" ") {
			_, _ = os.Stat(path) // ceph-csi makes this call first, so the unmount waits if it hangs.
			retryWhileBusy(s, "unmounting "+path, func() error { return unix.Unmount(path, 0) })
			s.Remove(path)
		}
	}
}

func (p paths) removeFiles(s *guestos.Script) {
	for _, file := range p.dataFiles {
		s.Remove(file)
	}
}

// retryWhileBusy repeats a call as the kubelet would, because each check of the node monitor opens the volume.
func retryWhileBusy(s *guestos.Script, what string, call func() error) {
	var err error
	s.Await(what, func() bool {
		err = call()
		return !errors.Is(err, unix.EBUSY)
	})
	s.Checkf(err, "%s", what)
}

// deviceID returns the number of the volume's RBD device, or "" if it has none.
func deviceID(s *guestos.Script, v miniceph.Volume) string {
	devices, _ := filepath.Glob(rbdBus + "/devices/*") // The pattern is valid.
	for _, dir := range devices {
		if s.Read(dir+"/name") == v.Name {
			return filepath.Base(dir)
		}
	}
	return ""
}
