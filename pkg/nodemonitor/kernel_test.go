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
	// storage lets the test cut the path to what the volume is on.
	storage *gate.Gate
}

const handle = volume.Handle("vol/1")

// newNode mounts a filesystem through which the path can be cut, at the volume's place unless
// another place is named.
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

// examine finds the volume and checks it.
func (n *node) examine() string {
	n.t.Helper()
	found, err := n.volumes()
	n.must(err)
	if len(found) != 1 || len(found[handle]) != 1 {
		n.t.Fatalf("found %v, want one place of %s", found, handle)
	}
	if c := n.check(n.t.Context(), handle, found[handle], func() {}); c != nil {
		return c.Reason
	}
	return ""
}

func (n *node) want(when, reason string) {
	n.t.Helper()
	if got := n.examine(); got != reason {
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

// A container keeps its mount when the volume is gone everywhere else.
func TestAContainerKeepsAVolume(t *testing.T) {
	for name, script := range map[string]string{
		"at the kubelet's path": "true",
		"at its mountPath":      `mount --move "$1" "$2"`,
		"as a subPath":          `mount --bind "$1/lost+found" "$2" && umount "$1"`,
	} {
		t.Run(name, func(t *testing.T) {
			n, _ := newDisk(t, "ext4")
			container := exec.CommandContext(t.Context(), "unshare", "--mount", "--propagation", "private",
				"sh", "-c", script+" && echo && exec sleep 60", "sh", n.path, t.TempDir())
			out, err := container.StdoutPipe()
			n.must(err)
			n.must(container.Start())
			_, err = out.Read(make([]byte, 1)) // it has a namespace of its own
			n.must(err)
			n.must(mounts.Detach(n.path))
			n.wantLeft("which the kubelet still knows", true)
			n.must(os.Remove(filepath.Join(filepath.Dir(n.path), volumeDataFile)))
			n.wantLeft("which a container still has", true)
			n.must(container.Process.Kill())
			_ = container.Wait() // it was killed
			n.wantLeft("which is gone", false)
		})
	}
}

func (n *node) wantLeft(what string, want bool) {
	n.t.Helper()
	if left, err := n.left(handle, "pv-1"); err != nil || left != want {
		n.t.Errorf("something is left of a volume %s: %v, %v, want %v", what, left, err, want)
	}
}

// loseJournal changes the directory, which a filesystem writes to its journal, until it has given up.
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

// detach gives a loop device back, with its context over.
func (n *node) detach(device string) {
	if out, err := exec.Command("losetup", "--detach", device).CombinedOutput(); err != nil {
		n.t.Errorf("detaching %s: %v: %s", device, err, out)
	}
}

// What is read-only on purpose, and what is full, does not fail.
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

// The kernel's names for what is offline, as they are in sysfs.
func TestOfflineDevices(t *testing.T) {
	for name, tc := range map[string]struct {
		files map[string]string
		links map[string]string
		want  bool
	}{
		"running SCSI disk":          {files: map[string]string{"sda/device/state": "running\n"}},
		"blocked for a while":        {files: map[string]string{"sda/device/state": "blocked\n"}},
		"offline SCSI disk":          {files: map[string]string{"sda/device/state": "offline\n"}, want: true},
		"path lost":                  {files: map[string]string{"sda/device/state": "transport-offline\n"}, want: true},
		"dead NVMe controller":       {files: map[string]string{"sda/device/state": "dead\n"}, want: true},
		"NVMe controller reconnects": {files: map[string]string{"sda/device/state": "connecting\n"}},
		"no state":                   {files: map[string]string{"sda/size": "1\n"}},
		"multipath with one path":    {files: map[string]string{"sda/dm/uuid": "mpath-3600\n", "sdb/device/state": "offline\n", "sdc/device/state": "running\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}},
		"multipath without a path":   {files: map[string]string{"sda/dm/uuid": "mpath-3600\n", "sdb/device/state": "offline\n", "sdc/device/state": "offline\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}, want: true},
		"mirror lacks a disk":        {files: map[string]string{"sda/dm/uuid": "LVM-x\n", "sdb/device/state": "offline\n", "sdc/device/state": "running\n"}, links: map[string]string{"sda/slaves/sdb": "sdb", "sda/slaves/sdc": "sdc"}},
	} {
		t.Run(name, func(t *testing.T) {
			root, must := t.TempDir(), (&node{t: t}).must
			for file, content := range tc.files {
				must(os.MkdirAll(filepath.Join(root, filepath.Dir(file)), 0o755))
				must(os.WriteFile(filepath.Join(root, file), []byte(content), 0o600))
			}
			for link, device := range tc.links {
				must(os.MkdirAll(filepath.Join(root, filepath.Dir(link)), 0o755))
				must(os.Symlink(filepath.Join(root, device), filepath.Join(root, link)))
			}
			if got := offline(filepath.Join(root, "sda")); got != tc.want {
				t.Errorf("offline: %v, want %v", got, tc.want)
			}
		})
	}
}
