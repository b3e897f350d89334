package nodemonitor

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/sys/mountinfo"
)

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
	if left, err := n.left(handle, "pv-0"); left || err != nil {
		t.Errorf("another driver's mount counts as left of the volume: %v, %v", left, err)
	}
}
