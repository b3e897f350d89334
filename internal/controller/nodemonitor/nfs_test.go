package nodemonitor

import (
	"maps"
	"slices"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestEachPodsNFSMountIsFoundOnlyForTheCluster(t *testing.T) {
	for name, c := range map[string]struct {
		drivers volume.Drivers
		want    []volume.Handle
	}{
		"for one driver":  {volume.OneDriver(driver), nil},
		"for all drivers": {volume.ClusterDrivers(nil, nil), []volume.Handle{"kubernetes.io/nfs^data/uid-2", "kubernetes.io/nfs^data/uid-3"}},
	} {
		m := newMachine(t)
		var mounts []*mountinfo.Info
		for i, path := range []string{
			"/pods/uid-2/volumes/kubernetes.io~nfs/data",
			"/pods/uid-3/volumes/kubernetes.io~nfs/data",
			"/pods/uid-3/volumes/kubernetes.io~nfs/data/child-export",
			"/pods/uid-3/volume-subpaths/data/main/0",
			"-other/pods/uid-4/volumes/kubernetes.io~nfs/data",
		} {
			mounts = append(mounts, &mountinfo.Info{ID: i + 1, Minor: 50, Root: "/", FSType: "nfs4", Mountpoint: m.kubeletDir + path})
		}
		m.drivers = c.drivers
		m.mounts = func() ([]*mountinfo.Info, error) { return mounts, nil }

		found, err := m.volumes()
		if got := slices.Sorted(maps.Keys(found)); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: found %q, %v, want %q", name, got, err, c.want)
		}
	}
}

func TestNextPodsMountEndsTheFailureOfAnNFSVolume(t *testing.T) {
	const old, next volume.Handle = "kubernetes.io/nfs^data/uid-1", "kubernetes.io/nfs^data/uid-2"
	run(t, nil, func(s *fixture) {
		s.stop()
		s.drivers = volume.ClusterDrivers(nil, nil)
		s.start()

		s.set(func() { s.results[old] = queuedIO })
		s.sleep(2*DefaultInterval + repeated)
		s.wantVolumes("during the stall", failingReport(queuedIO, old))

		s.set(func() {
			delete(s.results, old)
			s.results[next] = nil
		})
		s.sleep(DefaultInterval + repeated)
		s.wantVolumes("with the next pod", recoveredReport(next))
	})
}

func TestFUSEMountCountsAsAShareOnlyOnceItIsBroken(t *testing.T) {
	broken := damaged(ReasonMountBroken, "transport endpoint is not connected")
	run(t, []volume.Handle{"dead", "disk", "slow"}, func(s *fixture) {
		s.set(func() {
			s.fsTypes = map[volume.Handle]string{"dead": "fuse.rclone", "disk": "fuseblk", "slow": "fuse.rclone"}
		})
		s.sleep(2 * DefaultInterval)
		s.set(func() { s.results["dead"], s.results["disk"], s.results["slow"] = broken, broken, queuedIO })
		s.sleep(DefaultInterval + repeated)

		onNetwork := *broken
		onNetwork.OnNetwork = true
		s.wantVolumes("after the failure", failingReport(&onNetwork, "dead"), failingReport(broken, "disk"), failingReport(queuedIO, "slow"))
	})
}
