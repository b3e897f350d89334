//go:build integration

package nodemonitor

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-logr/logr/testr"
	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/gate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// node is a machine whose volume is mounted by the running kernel.
type node struct {
	*machine
	// storage lets the test disconnect the volume's backend.
	storage *gate.Gate
}

// newNode mounts a filesystem that can be disconnected, by default at the volume's target.
func newNode(t testing.TB, at string) *node {
	t.Helper()
	n := &node{machine: newMachine(t)}
	top := n.kubeletDir
	n.sys, n.proc, n.dev = "/sys", "/proc", "/dev"
	n.mounts = mountsOfOldKernel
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
	mount, err := fusefs.New(fusefs.Config{Dir: dir, MountPoint: at, Source: "storage", Gate: served, Generation: 1, Logger: testr.NewWithInterface(t, testr.Options{})})
	n.must(err)
	t.Cleanup(func() {
		n.must(mounts.Abort(at))
		<-mount.Done()
		n.must(n.storage.Close())
	})
	return n
}

// mountsOfOldKernel hides the options by which ext4 shows a failure since Linux 6.15.
func mountsOfOldKernel() ([]*mountinfo.Info, error) {
	list, err := mountinfo.GetMounts(nil)
	for _, m := range list {
		m.VFSOptions = strings.NewReplacer(",emergency_ro", "", ",shutdown", "").Replace(m.VFSOptions)
	}
	return list, err
}

func (n *node) run(name string, args ...string) string {
	n.t.Helper()
	out, err := exec.CommandContext(n.t.Context(), name, args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (n *node) cut() {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
	defer cancel()
	n.must(n.storage.Break(ctx))
}

// stall makes all I/O to the storage wait, until resume is called or the test ends.
func (n *node) stall() (resume func()) {
	n.t.Helper()
	lock, err := os.Open(filepath.Join(n.kubeletDir, "gate"))
	n.must(err)
	resume = func() { _ = lock.Close() }
	n.t.Cleanup(resume)
	n.must(unix.Flock(int(lock.Fd()), unix.LOCK_EX))
	return resume
}

// unprivileged runs do with the one capability that the chart grants with readDevices=false.
func (n *node) unprivileged(do func()) {
	n.t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var all [2]unix.CapUserData
	n.must(unix.Capget(&header, &all[0]))
	few := all
	few[0].Effective, few[1].Effective = 1<<unix.CAP_DAC_OVERRIDE, 0
	n.must(unix.Capset(&header, &few[0]))
	defer func() { n.must(unix.Capset(&header, &all[0])) }()
	do()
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
func newDisk(t *testing.T, fsType string, options ...string) (n *node, device string) {
	t.Helper()
	n = newNode(t, "storage")
	n.must(os.WriteFile(filepath.Join(n.kubeletDir, "content/disk"), nil, 0o600))
	n.must(os.Truncate(filepath.Join(n.kubeletDir, "content/disk"), 300<<20)) // the least for XFS
	n.run("mkfs."+fsType, "-q", filepath.Join(n.kubeletDir, "content/disk"))
	device = n.run("losetup", "--find", "--show", filepath.Join(n.kubeletDir, "storage/disk"))
	t.Cleanup(func() { n.detach(device) })
	n.must(unix.Mount(device, n.path, fsType, 0, strings.Join(options, ",")))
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
		"staged read-only and bound writable": func(n *node) {
			staging := filepath.Join(n.stagingDir(handle), "globalmount/subdirectory")
			n.must(os.MkdirAll(staging, 0o755))
			n.must(unix.Mount("", n.path, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
			n.must(unix.Mount(n.path, staging, "", unix.MS_BIND, ""))
			n.t.Cleanup(func() { n.must(mounts.Detach(staging)) })
			n.must(unix.Mount("", n.path, "", unix.MS_BIND|unix.MS_REMOUNT, ""))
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

// Requests of ioctl(2) that x/sys does not name.
const (
	shutDown   = 0x8004587d // EXT4_IOC_SHUTDOWN
	noLogFlush = 2
	freeze     = 0xc0045877 // FIFREEZE
	thaw       = 0xc0045878 // FITHAW
)

func (n *node) ioctl(request uint, argument int) {
	n.t.Helper()
	dir, err := os.Open(n.path)
	n.must(err)
	defer dir.Close()
	n.must(unix.IoctlSetPointerInt(int(dir.Fd()), request, argument))
}

// corrupt makes ext4 handle an error as its option errors= says.
func (n *node) corrupt(device string) {
	n.t.Helper()
	n.must(os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "trigger_fs_error"), []byte("test"), 0))
}

// Each write fails for good, while the mount table says rw and the device works.
func TestDeadExt4ThatShowsAsWritable(t *testing.T) {
	for name, tc := range map[string]struct {
		kill func(n *node, device string)
		want string
	}{
		"shut down, as on Linux 6.12":      {func(n *node, _ string) { n.ioctl(shutDown, noLogFlush) }, ReasonMountBroken},
		"journal aborted, as on Linux 6.1": {(*node).corrupt, ReasonReadOnly},
	} {
		t.Run(name, func(t *testing.T) {
			n, device := newDisk(t, "ext4", "errors=remount-ro")
			n.must(errors.Join(os.Chown(n.path, 999, 999), os.Chmod(n.path, 0o700))) // as a database does
			tc.kill(n, device)
			if err := os.Mkdir(filepath.Join(n.path, "new"), 0o755); err == nil {
				t.Fatal("the filesystem is still writable")
			}
			n.want("to a privileged monitor", tc.want)
			n.unprivileged(func() { n.want("to an unprivileged monitor", tc.want) })
		})
	}
}

func TestExt4ThatContinuesAfterAnErrorIsHealthy(t *testing.T) {
	n, device := newDisk(t, "ext4", "errors=continue")
	n.corrupt(device)
	n.eventually("the error is counted", func() bool {
		return readLine(filepath.Join("/sys/fs/ext4", filepath.Base(device), "errors_count")) == "1"
	})
	n.want("after a harmless error", "")
	n.must(unix.Mount("", n.path, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	n.want("mounted read-only", "")
}

func TestASnapshotsFreezeDoesNotHangTheProbes(t *testing.T) {
	n, _ := newDisk(t, "ext4")
	found, err := n.volumes()
	n.must(err)
	n.ioctl(freeze, 0)
	defer n.ioctl(thaw, 0)
	healthy := make(chan bool, 1)
	go func() { healthy <- n.check(t.Context(), handle, found[handle], func() {}) == nil }()
	n.eventually("the check returns", func() bool { return len(healthy) > 0 })
	if !<-healthy {
		t.Error("the frozen volume is reported")
	}
}

func (n *node) eventually(what string, condition func() bool) {
	n.t.Helper()
	if err := wait.PollUntilContextTimeout(n.t.Context(), 20*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) { return condition(), nil }); err != nil {
		n.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// The volume's content is its user's, and so is anything that has the probe's name.
func TestWriteProbeWritesOnlyToItsOwnFile(t *testing.T) {
	for fsType, newVolume := range map[string]func(*testing.T) (n *node, content string){
		"ext4": func(t *testing.T) (*node, string) { n, _ := newDisk(t, "ext4"); return n, n.path },
		"without unnamed files": func(t *testing.T) (*node, string) {
			n := newNode(t, "")
			return n, filepath.Join(n.kubeletDir, "content")
		},
	} {
		t.Run(fsType, func(t *testing.T) {
			n, content := newVolume(t)
			n.writeProbe = true
			data := strings.Repeat("data", 1024)
			other, name := filepath.Join(content, "other"), filepath.Join(content, n.probeFile())
			n.must(os.WriteFile(other, []byte(data), 0o600))
			image := filepath.Join(t.TempDir(), "image")
			n.must(os.WriteFile(image, []byte(data), 0o600))
			device := n.run("losetup", "--find", "--show", image)
			defer n.detach(device)
			var stat unix.Stat_t
			n.must(unix.Stat(device, &stat))
			for _, taken := range []struct {
				by     string
				create func() error
			}{
				{"a device file", func() error { return unix.Mknod(name, unix.S_IFBLK|0o600, int(stat.Rdev)) }},
				{"a hard link", func() error { return os.Link(other, name) }},
				{"a symbolic link", func() error { return os.Symlink("other", name) }},
				{"a directory", func() error { return os.Mkdir(name, 0o700) }},
				{"a FIFO", func() error { return unix.Mkfifo(name, 0o600) }},
			} {
				n.must(taken.create())
				n.want("with "+taken.by, "")
				for _, file := range []string{image, other} {
					if got, err := os.ReadFile(file); err != nil || string(got) != data {
						t.Fatalf("with %s, %s was changed: %.40q, %v", taken.by, file, got, err)
					}
				}
				n.must(os.Remove(name))
			}
		})
	}
}

func TestWriteProbeRemovesWhatAnInterruptedOneLeft(t *testing.T) {
	n := newNode(t, "")
	n.writeProbe = true
	n.must(os.WriteFile(filepath.Join(n.path, n.probeFile()), nil, 0o600))
	n.want("with an old probe's file", "")
	if entries, err := os.ReadDir(n.path); err != nil || len(entries) > 0 {
		t.Errorf("the volume has %v, %v, want it empty", entries, err)
	}
}

// refusing is a filesystem that answers as CephFS does once the cluster has rejected its session.
type refusing struct{ fs.Inode }

func (*refusing) Getattr(context.Context, fs.FileHandle, *fuse.AttrOut) syscall.Errno {
	return unix.EACCES
}
func (*refusing) Opendir(context.Context) syscall.Errno { return unix.EACCES }

func TestEvictedCephClient(t *testing.T) {
	m := newMachine(t)
	server, err := fs.Mount(m.path, &refusing{}, &fs.Options{MountOptions: fuse.MountOptions{DirectMountStrict: true}})
	m.must(err)
	defer func() { m.must(server.Unmount()) }()
	m.mount("0:99", "nfs4", "server:/")
	m.want("on NFS, where root may be squashed,", "")
	m.mount("0:99", "ceph", "10.0.0.1:6789:/")
	m.want("on CephFS", ReasonMountBroken)
}

func TestShareIsHeldIfTheSocketsMayNotBeRead(t *testing.T) {
	m := newMachine(t)
	m.lay("proc/1/net/tcp -> /proc/sys/vm/drop_caches") // not even root may read it

	if why := m.unsentData(); !strings.Contains(why, "may not read the connections") {
		t.Errorf("the leftover is %q", why)
	}
}
