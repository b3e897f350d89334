package networkfence

import (
	"context"
	"errors"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// clusterDriver logs its calls in the fixture.
type clusterDriver struct{ f *fixture }

func (d clusterDriver) Fence(_ context.Context, fence volume.NetworkFence) error {
	return d.f.call("fence "+fence.Driver, fence.CIDRs, nil, nil)
}

func (d clusterDriver) Unfence(_ context.Context, fence volume.NetworkFence) error {
	return d.f.call("unfence "+fence.Driver, fence.CIDRs, nil, nil)
}

func (d clusterDriver) Check(volume.NetworkFence) error { return d.f.err }
func (clusterDriver) Refresh(context.Context) error     { return nil }

// startCluster starts a leader for which these drivers have the fence.
func (f *fixture) startCluster(drivers ...string) {
	f.driver = volume.ClusterName
	f.cluster = &Cluster{Driver: clusterDriver{f}, Covers: func(*v1.PersistentVolume) bool { return true }, Drivers: func() []string { return drivers }}
	f.start()
}

func TestNextLeaderLiftsTheFenceOfEachDriver(t *testing.T) {
	run(t, func(f *fixture) {
		f.startCluster(driverName, otherDriver)
		f.mustFence("a")
		f.mustFence("other")
		f.startCluster()
		f.mustRelease("n1")
		const rest = " [10.0.0.1/32] map[] map[] recorded"
		f.wantCalls("fence "+driverName+rest, "fence "+otherDriver+rest, "unfence "+driverName+rest, "unfence "+otherDriver+rest)
		if n := f.client.Served("get", "secrets"); n > 0 {
			f.t.Errorf("%d secrets were read", n)
		}
	})
}

func TestUnusableFenceIsAProblemAndNotAcknowledged(t *testing.T) {
	run(t, func(f *fixture) {
		va := attachment("a")
		va.Name, va.UID = "va", "uid"
		f.client.Add(va)
		f.startCluster(driverName)
		for _, f.err = range []error{errors.New("no CRD"), nil} {
			works := f.fencer.Fence(f.t.Context(), va) == nil
			problems := f.fencer.Problems()
			if f.fencer.Acknowledged(va) != works || (problems[0].Code == status.FenceUnusable) == works {
				f.t.Errorf("with %v: acknowledged: %t, problems: %v", f.err, f.fencer.Acknowledged(va), problems)
			}
		}
	})
}
