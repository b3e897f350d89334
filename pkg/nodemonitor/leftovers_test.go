package nodemonitor

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/test/simdriver/mounts"
)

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
	if left, err := n.hasLeftovers(handle, "pv-1"); err != nil || left != want {
		n.t.Errorf("something is left of a volume %s: %v, %v, want %v", what, left, err, want)
	}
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

func TestAnotherDriverGetsTheDevice(t *testing.T) {
	n, _ := newDisk(t, "ext4")
	data := filepath.Join(filepath.Dir(n.path), volumeDataFile)
	n.must(os.WriteFile(data, []byte(`{"driverName":"other","volumeHandle":"x"}`), 0o600))
	_, err := n.volumes()
	n.must(err)
	if left, err := n.hasLeftovers(handle, "pv-0"); left || err != nil {
		t.Errorf("another driver's mount counts as left of the volume: %v, %v", left, err)
	}
}
