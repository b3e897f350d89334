package nodemonitor

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/moby/sys/mountinfo"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The kubelet's data is as in pkg/volume/csi/csi_mounter.go of Kubernetes.
func TestVolumesThatAreFound(t *testing.T) {
	for name, tc := range map[string]struct {
		drivers volume.Drivers
		want    []volume.Handle
	}{
		"for one driver":  {volume.OneDriver("a"), []volume.Handle{"inline", "vol"}},
		"for all drivers": {volume.ClusterDrivers(nil, nil), []volume.Handle{"a^vol", "b^raw", "b^vol"}},
	} {
		m := newMachine(t)
		var mounts []*mountinfo.Info
		for i, v := range [][3]string{{"a", "vol", "Persistent"}, {"b", "vol", "Persistent"}, {"a", "inline", "Ephemeral"}} {
			dir := fmt.Sprintf("pods/uid-2/volumes/kubernetes.io~csi/v%d/", i)
			m.lay(dir+"mount/", dir+fmt.Sprintf(`vol_data.json = {"driverName":%q,"volumeHandle":%q,"volumeLifecycleMode":%q}`, v[0], v[1], v[2]))
			mounts = append(mounts, &mountinfo.Info{ID: i + 1, Minor: 50 + i, Root: "/", FSType: "tmpfs", Mountpoint: m.kubeletDir + "/" + dir + "mount"})
		}
		m.lay(blockVolumes+`/pv-raw/data/vol_data.json = {"driverName":"b","volumeHandle":"raw"}`, blockVolumes+"/publish/pv-raw/uid-2 = ")
		m.drivers, m.mounts = tc.drivers, func() ([]*mountinfo.Info, error) { return mounts, nil }
		found, err := m.volumes()
		if got := slices.Sorted(maps.Keys(found)); err != nil || !slices.Equal(got, tc.want) {
			t.Errorf("%s: found %q, %v, want %q", name, got, err, tc.want)
		}
	}
}

func TestVolumeIsStagedOnlyUnderItsOwnDriver(t *testing.T) {
	m := newMachine(t)
	m.drivers = volume.ClusterDrivers(nil, nil)
	m.lay(fmt.Sprintf("%s/a/%x/vol_data.json = {}", csiPlugins, sha256.Sum256([]byte("vol"))),
		blockVolumes+`/pv-raw/data/vol_data.json = {"driverName":"b","volumeHandle":"raw"}`)
	for handle, want := range map[volume.Handle]bool{"a^vol": true, "b^vol": false, "a^raw": false, "b^raw": true} {
		if m.staged(handle) != want {
			t.Errorf("%s is staged: %t", handle, !want)
		}
	}
}

func TestMonitorOfAllDriversReportsForTheHoldOfTheCluster(t *testing.T) {
	const attached, detached = driver + "^c", "other.example.com^c"
	run(t, nil, func(s *fixture) {
		s.stop()
		s.drivers = volume.ClusterDrivers(nil, nil)
		s.hold(volume.HoldRecord{Time: metav1.Now(), Volumes: []volume.HeldVolume{{PV: "pv-1", Handle: attached, Fenced: true}, {PV: "pv-2", Handle: detached, Fenced: true}}})
		s.client.Add(&storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: attachmentOfC}})
		s.start()
		s.sleep(holdPollInterval)
		if r := s.report(); len(r.Clean) != 1 || r.Clean[0].Handle != detached || len(r.NotClean) != 1 || r.NotClean[0].Handle != attached {
			t.Errorf("the report is %+v", r)
		}
	})
}
