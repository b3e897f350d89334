//go:build integration

package compat

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// If "*" included the resizer, an upgrade with unchanged values would wait for external-resizer's lease, and stop
// provisioning and attaching.
func TestUpgradeBesideExternalResizer(t *testing.T) {
	forEachRelease(t, func(t *testing.T, last release) {
		fx := start(t, last, func(cfg *rig.Config) { cfg.Nodes = 1 })
		ctx := rig.Context(t, changeTimeout)
		replicas := fx.Sidecars
		resizer, err := fx.StartPeer(ctx, "csi-resizer")
		fx.must(err)
		_, err = fx.NewClass(ctx, rig.Class, rig.Expandable(false))
		fx.must(err)
		// Only the holder of the lease expands.
		expand := func(claim string) {
			t.Helper()
			fx.steady[claim] = fx.database(ctx, claim, "").UID
			fx.must(fx.RequestSize(ctx, claim, 2<<30))
			fx.must(fx.AwaitResized(ctx, claim))
		}
		expand("before")

		for _, s := range replicas {
			fx.must(s.Stop())
		}
		fx.must(fx.Upgrade(ctx, rig.Current))
		fx.must(fx.StartSidecars(ctx, len(replicas)))
		expand("after")

		calls, err := fx.Leader().Metric("csi_sidecar_operations_seconds_count", "ControllerExpandVolume")
		if err != nil || calls > 0 || resizer.Exited() {
			t.Errorf("ha-sidecar has expanded %v times (%v); external-resizer has ended: %v", calls, err, resizer.Exited())
		}
		fx.check(ctx)
	})
}
