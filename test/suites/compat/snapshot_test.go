//go:build integration

package compat

import (
	"context"
	"fmt"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// firstWithSnapshotter is the index of the first commit that has the snapshotter and the resizer.
const firstWithSnapshotter = 2

var snapshotKinds = []rig.SnapshotKind{rig.SingleSnapshot, rig.GroupSnapshot}

func TestEachFinishesTheSnapshotsAndExpansionsOfTheOther(t *testing.T) {
	forEachFormat(t, firstWithSnapshotter, func(t *testing.T, last release) {
		fx := start(t, last, func(cfg *rig.Config) {
			cfg.Nodes = 0
			cfg.Values = append(cfg.Values, "sidecar.controllers={*,resizer,snapshotter}")
			// A new leader waits out this timeout before it deletes a snapshot.
			cfg.SidecarArgs = append(cfg.SidecarArgs, "--snapshotter-timeout=5s")
		})
		ctx := rig.Context(t, 3*changeTimeout)
		_, err := fx.StartSnapshotController(ctx, "--retry-interval-start=100ms", "--retry-interval-max=1s")
		fx.must(err)
		_, err = fx.NewClass(ctx, rig.Class, rig.Expandable(false))
		fx.must(err)
		for _, kind := range snapshotKinds {
			fx.must(fx.NewSnapshotClass(ctx, kind, rig.Class, "Delete", nil))
		}
		for i, next := range last.successors() {
			name := fmt.Sprintf("data-%d", i)
			fx.beginSnapshots(ctx, name)
			fx.switchTo(ctx, next)
			fx.must(fx.Driver.Clear(ctx))
			fx.finishSnapshots(ctx, name)
		}
	})
}

// beginSnapshots returns when the driver has done the work and withholds its replies. One snapshot is deleted meanwhile.
func (fx *fixture) beginSnapshots(ctx context.Context, name string) {
	fx.t.Helper()
	interrupt := func(method, claim string, request func() error) {
		_, err := fx.NewClaim(ctx, claim, rig.Class, rig.InGroup(claim))
		fx.must(err)
		pv, err := fx.AwaitBound(ctx, rig.Namespace, claim)
		fx.must(err)
		fault := simctl.Fault{Method: method, Effect: true, Hang: true}
		if method == "CreateSnapshot" {
			fault.Volume = pv.Spec.CSI.VolumeHandle
		}
		id, err := fx.Driver.Inject(ctx, fault)
		fx.must(err)
		fx.must(request())
		_, err = fx.Driver.AwaitHits(ctx, id, 1)
		fx.must(err)
	}
	abandoned, group, grown := name+"-abandoned", name+"-group", name+"-grown"
	interrupt("CreateSnapshot", name, func() error { return fx.RequestSnapshot(ctx, rig.SingleSnapshot, name, rig.Class, name) })
	interrupt("CreateSnapshot", abandoned, func() error { return fx.RequestSnapshot(ctx, rig.SingleSnapshot, abandoned, rig.Class, abandoned) })
	interrupt("CreateVolumeGroupSnapshot", group, func() error { return fx.RequestSnapshot(ctx, rig.GroupSnapshot, name, rig.Class, group) })
	interrupt("ControllerExpandVolume", grown, func() error { return fx.RequestSize(ctx, grown, 2<<30) })
	fx.must(fx.DeleteSnapshot(ctx, rig.SingleSnapshot, abandoned))
}

// finishSnapshots checks that no snapshot is missing, doubled or left behind.
func (fx *fixture) finishSnapshots(ctx context.Context, name string) {
	fx.t.Helper()
	fx.must(fx.AwaitResized(ctx, name+"-grown"))
	for _, kind := range snapshotKinds {
		fx.must(fx.AwaitSnapshot(ctx, kind, name))
	}
	fx.must(fx.AwaitNoError(ctx, "the contents match the driver", func() error { return fx.CheckSnapshots(ctx) }))
	for _, kind := range snapshotKinds {
		fx.must(fx.DeleteSnapshot(ctx, kind, name))
	}
	fx.must(fx.AwaitNoSnapshots(ctx))
}
