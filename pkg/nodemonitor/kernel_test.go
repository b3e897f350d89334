//go:build integration

package nodemonitor

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr/testr"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/fusefs"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/gate"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/mounts"
)

// node is a kubelet's directory with one volume, mounted by the kernel of this machine.
type node struct {
	t *testing.T
	*host
	path string
	// storage lets the test disconnect the volume's backend.
	storage *gate.Gate
}

const handle = volume.Handle("vol/1")

// newNode mounts a filesystem that can be disconnected, by default at the volume's target.
func newNode(t *testing.T, at string) *node {
	t.Helper()
	top := t.TempDir()
	n := &node{t: t, path: filepath.Join(top, "pods/uid-1/volumes/kubernetes.io~csi/pv-1/mount"), host: &host{
		driver: driver, kubeletDir: top, sys: "/sys", proc: "/proc", dev: "/dev",
		mounts: func() ([]*mountinfo.Info, error) { return mountinfo.GetMounts(nil) },
	}}
	data, err := json.Marshal(volumeData{DriverName: driver, VolumeHandle: string(handle), SpecVolID: "pv-1"})
	n.must(err)
	n.must(os.MkdirAll(n.path, 0o755))
	n.must(os.WriteFile(filepath.Join(filepath.Dir(n.path), volumeDataFile), data, 0o600))
	if at == "" {
		at = n.path
	} else {
		at = filepath.Join(top, at)
	}
	dir := filepath.Join(top, "content")
	n.must(os.MkdirAll(dir, 0o755))
	n.must(os.MkdirAll(at, 0o755))
	served, err := gate.Open(filepath.Join(top, "gate"))
	n.must(err)
	n.storage, err = gate.Open(filepath.Join(top, "gate"))
	n.must(err)
	n.storage.Admit(1)
	mount, err := fusefs.New(fusefs.Config{Dir: dir, MountPoint: at, Source: "storage", Gate: served, Generation: 1, Logger: testr.New(t)})
	n.must(err)
	t.Cleanup(func() {
		n.must(mounts.Abort(at))
		<-mount.Done()
		n.must(n.storage.Close())
	})
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) run(name string, args ...string) string {
	n.t.Helper()
	out, err := exec.CommandContext(n.t.Context(), name, args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// reason checks the volume, and returns the reason of its condition.
func (n *node) reason() string {
	n.t.Helper()
	found, err := n.volumes()
	n.must(err)
	if len(found) != 1 || len(found[handle]) != 1 {
		n.t.Fatalf("found %v, want one target of %s", found, handle)
	}
	if c := n.check(n.t.Context(), handle, found[handle], func() {}); c != nil {
		return c.Reason
	}
	return ""
}

func (n *node) want(when, reason string) {
	n.t.Helper()
	if got := n.reason(); got != reason {
		n.t.Errorf("%s the volume is reported as %q, want %q", when, got, reason)
	}
}

func (n *node) cut() {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
	defer cancel()
	n.must(n.storage.Break(ctx))
}

// A volume that needs the storage for each answer, as on a network.
func TestNetworkFilesystemLosesItsStorage(t *testing.T) {
	n := newNode(t, "")
	n.want("at first", "")
	n.cut()
	n.want("without storage", ReasonFilesystemFails)
	n.storage.Mend()
	n.want("with the storage back", "")
}

// newDisk mounts a filesystem on a loop device, whose backing file lies behind the path that
// can be cut.
func newDisk(t *testing.T, fsType string) (n *node, device string) {
	t.Helper()
	n = newNode(t, "storage")
	n.must(os.WriteFile(filepath.Join(n.kubeletDir, "content/disk"), nil, 0o600))
	n.must(os.Truncate(filepath.Join(n.kubeletDir, "content/disk"), 300<<20)) // the least for XFS
	n.run("mkfs."+fsType, "-q", filepath.Join(n.kubeletDir, "content/disk"))
	device = n.run("losetup", "--find", "--show", filepath.Join(n.kubeletDir, "storage/disk"))
	t.Cleanup(func() { n.detach(device) })
	n.must(unix.Mount(device, n.path, fsType, 0, ""))
	t.Cleanup(func() { n.must(mounts.Detach(n.path)) })
	n.want("at first", "")
	return n, device
}

// A block device returns errors, and works again. A filesystem that has noticed stays broken
// until it is mounted again.
func TestFilesystemLosesItsDevice(t *testing.T) {
	for fsType, broken := range map[string]string{"ext4": ReasonReadOnly, "xfs": ReasonMountBroken} {
		t.Run(fsType, func(t *testing.T) {
			n, device := newDisk(t, fsType)
			n.cut()
			n.want("without a device", ReasonDeviceFails)
			n.loseJournal()
			n.storage.Mend()
			n.want("with the device back", broken)
			n.must(unix.Unmount(n.path, 0))
			n.must(unix.Mount(device, n.path, fsType, 0, ""))
			n.writeProbe = true
			n.want("mounted again", "")
		})
	}
}

// Without access to the device, XFS answers from memory, and only a write shows the failure.
func TestWriteProbe(t *testing.T) {
	n, _ := newDisk(t, "xfs")
	n.dev = t.TempDir()
	n.cut()
	n.want("without the write probe", "")
	n.writeProbe = true
	n.want("with the write probe", ReasonWriteFails)
}

// loseJournal makes journaled changes until the filesystem aborts.
func (n *node) loseJournal() {
	n.t.Helper()
	dir, err := os.Open(n.path)
	n.must(err)
	defer func() { n.must(dir.Close()) }()
	for i := range 100 {
		if err := os.Mkdir(filepath.Join(n.path, strconv.Itoa(i)), 0o755); errors.Is(err, unix.EROFS) || errors.Is(readName(n.path), unix.EIO) {
			return
		}
		_ = dir.Sync()
	}
	n.t.Fatal("the filesystem is still writable without a device")
}

// detach frees a loop device. It runs after the test's context has ended.
func (n *node) detach(device string) {
	if out, err := exec.Command("losetup", "--detach", device).CombinedOutput(); err != nil {
		n.t.Errorf("detaching %s: %v: %s", device, err, out)
	}
}

// Full and intentionally read-only volumes are healthy.
func TestNoFalseAlarm(t *testing.T) {
	for name, prepare := range map[string]func(*node){
		"mounted read-only": func(n *node) {
			n.must(unix.Mount("", n.path, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
		},
		"bind mounted read-only": func(n *node) {
			n.must(unix.Mount("", n.path, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
		},
		"full": func(n *node) {
			file, err := os.Create(filepath.Join(n.path, "file"))
			n.must(err)
			defer file.Close()
			for offset, size := int64(0), int64(256<<20); size >= 1024; {
				if unix.Fallocate(int(file.Fd()), 0, offset, size) == nil {
					offset += size
				} else {
					size /= 2
				}
			}
			if err := os.WriteFile(filepath.Join(n.path, "more"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
				n.t.Errorf("writing to a full volume: %v", err)
			}
		},
	} {
		for _, fsType := range []string{"ext4", "xfs"} {
			t.Run(fsType+" "+name, func(t *testing.T) {
				n, _ := newDisk(t, fsType)
				n.writeProbe = true
				prepare(n)
				n.want(name, "")
			})
		}
	}
}
