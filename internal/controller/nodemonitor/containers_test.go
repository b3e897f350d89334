//go:build integration

package nodemonitor

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// startContainer runs a process with a mount namespace of its own, and with the termination log that the
// kubelet gives a container of the pod. The script has the volume's path in $1 and a directory in $2.
func (n *node) startContainer(pod, script string) (stop func()) {
	n.t.Helper()
	log := filepath.Join("pods", pod, "containers/db/0a1b2c3d")
	n.lay(log+" = ", "termination-log = ")
	container := exec.Command("unshare", "--mount", "--propagation", "private", "sh", "-c",
		`mount --bind "$3" "$4" && `+script+" && echo && exec cat", "sh",
		n.path, n.t.TempDir(), filepath.Join(n.kubeletDir, log), filepath.Join(n.kubeletDir, "termination-log"))
	in, err := container.StdinPipe()
	n.must(err)
	out, err := container.StdoutPipe()
	n.must(err)
	n.must(container.Start())
	stop = sync.OnceFunc(func() {
		n.must(in.Close())
		n.must(container.Wait())
	})
	n.t.Cleanup(stop)
	_, err = out.Read(make([]byte, 1))
	n.must(err)
	return stop
}

const atMountPath = `mount --move "$1" "$2"`

// awaitClean waits because the kernel ends a filesystem some time after its last user.
func (n *node) awaitClean() {
	n.t.Helper()
	n.eventually("the volume is clean", func() bool {
		why, err := n.leftover(handle, "pv-1")
		n.must(err)
		return why == ""
	})
}

// A container keeps its mount when the volume is gone everywhere else.
func TestAContainerKeepsAVolume(t *testing.T) {
	for name, script := range map[string]string{
		"at the kubelet's path": "true",
		"at its mountPath":      atMountPath,
		"as a subPath":          `mount --bind "$1/lost+found" "$2" && umount "$1"`,
	} {
		t.Run(name, func(t *testing.T) {
			n, _ := newDisk(t, "ext4")
			stop := n.startContainer("uid-1", script)
			n.must(mounts.Detach(n.path))
			n.wantLeft("while the kubelet knows the volume", "the kubelet has not removed")
			n.must(os.Remove(n.dataFile()))
			n.wantLeft("while a container has the volume", "has the volume mounted")
			stop()
			n.awaitClean()
		})
	}
}

func TestAnotherDriverGetsTheDevice(t *testing.T) {
	n, _ := newDisk(t, "ext4")
	n.must(os.WriteFile(n.dataFile(), []byte(`{"driverName":"other","volumeHandle":"x"}`), 0o600))
	_, err := n.volumes()
	n.must(err)
	if why, err := n.leftover(handle, "pv-0"); why != "" || err != nil {
		t.Errorf("another driver's mount counts as left of the volume: %q, %v", why, err)
	}
}

func TestALazyUnmountIsNotClean(t *testing.T) {
	for _, fsType := range []string{"ext4", "xfs", "fuse"} {
		t.Run(fsType, func(t *testing.T) {
			var n *node
			if fsType == "fuse" {
				n = newNode(t, "")
			} else {
				n, _ = newDisk(t, fsType)
			}
			file, err := os.Create(filepath.Join(n.path, "open"))
			n.must(err)
			defer file.Close()
			n.unmount()
			n.must(mounts.Detach(n.path))
			n.wantLeft("while a file is open", "the kernel")
			known := n.known.all
			n.restart()
			n.wantLeft("after a restart", "the kernel")
			n.known.all = known
			n.must(file.Close())
			n.awaitClean()
		})
	}
}

// The mount leaves the table at once, and its dirty page is written when the storage returns.
func TestAnUnmountThatHangsIsNotClean(t *testing.T) {
	for _, fsType := range []string{"ext4", "xfs"} {
		t.Run(fsType, func(t *testing.T) {
			n, _ := newDisk(t, fsType)
			n.must(os.WriteFile(filepath.Join(n.path, "dirty"), []byte("old"), 0o600))
			n.unmount()
			resume := n.stall()
			umount := exec.Command("umount", "--no-canonicalize", n.path)
			n.must(umount.Start())
			n.eventually("the mount has left the table", func() bool {
				_, mounted, err := mounts.At(n.path)
				return err == nil && !mounted
			})
			n.wantLeft("while the unmount hangs", "not finished unmounting")
			resume()
			n.must(umount.Wait())
			n.awaitClean()
		})
	}
}

func TestARawVolumeWithAWriteInFlightIsNotClean(t *testing.T) {
	n, device := newDisk(t, "ext4")
	n.must(unix.Unmount(n.path, 0))
	dir := filepath.Join(n.kubeletDir, blockVolumes)
	n.lay(blockVolumes+"/pv-1/data/", blockVolumes+"/publish/pv-1/uid-1 -> "+device)
	n.must(os.Rename(n.dataFile(), filepath.Join(dir, "pv-1/data", volumeDataFile)))
	n.restart()
	n.want("as a raw volume", "")
	n.must(os.RemoveAll(dir))
	resume := n.stall()
	writer := exec.Command("dd", "if=/dev/zero", "of="+device, "bs=4096", "count=1", "oflag=direct")
	n.must(writer.Start())
	n.eventually("the write is in flight", func() bool {
		inflight := strings.Fields(readLine(filepath.Join("/sys/block", filepath.Base(device), "inflight")))
		return len(inflight) == 2 && inflight[1] != "0"
	})
	n.wantLeft("while a write is in flight", "writes may still be queued")
	resume()
	n.must(writer.Wait())
	n.awaitClean()
}

// mountAgain replaces the volume's mount by a working one of the same source, as a FUSE driver does after
// its restart.
func (n *node) mountAgain() {
	n.t.Helper()
	fresh := newNode(n.t, "")
	n.must(mounts.Detach(n.path))
	n.must(unix.Mount(fresh.path, n.path, "", unix.MS_BIND, ""))
	n.t.Cleanup(func() { n.must(mounts.Detach(n.path)) })
}

func TestAContainerKeepsADeadMountThatTheDriverHasReplaced(t *testing.T) {
	n := newNode(t, "")
	stop := n.startContainer("uid-1", atMountPath)
	n.startContainer("another-pod", "true") // such as a node exporter with the host's mounts
	n.cut()
	n.want("without storage", ReasonFilesystemFails)
	n.mountAgain()
	n.want("mounted again", ReasonMountBroken)
	n.unprivileged(func() { n.want("to an unprivileged monitor", ReasonMountBroken) })
	n.restart()
	n.want("after a restart of the monitor", ReasonMountBroken)
	stop()
	n.startContainer("uid-1", atMountPath)
	n.want("after a restart of the container", "")
}

func TestAContainerKeepsADeadExt4ThatIsMountedFromAnotherDevice(t *testing.T) {
	n, _ := newDisk(t, "ext4")
	n.startContainer("uid-1", atMountPath)
	n.ioctl(shutDown, noLogFlush)
	fresh, _ := newDisk(t, "ext4")
	n.must(unix.Mount(fresh.path, n.path, "", unix.MS_BIND, ""))
	t.Cleanup(func() { n.must(mounts.Detach(n.path)) })
	n.want("with a mount on top", ReasonMountBroken)
}

func TestAReplacedMountThatWorksIsHealthy(t *testing.T) {
	n := newNode(t, "")
	n.startContainer("uid-1", atMountPath)
	n.want("at first", "")
	n.mountAgain()
	n.want("mounted again", "")
	n.unprivileged(func() { n.want("to an unprivileged monitor", "") })
	n.cut()
	n.want("once the container's mount fails", ReasonMountBroken)
}
