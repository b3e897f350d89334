//go:build integration

package compat

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestOldDefaultsOfTheChartApplyWhenSet(t *testing.T) {
	forEachRelease(t, func(t *testing.T, last release) {
		render := func(args ...string) string {
			const sidecar = "sidecar.image.repository=ha-sidecar,driver.name=csi.example.com,driver.image.repository=driver,driver.image.tag=v1"
			return output(t, root(t), "helm", append([]string{"template", "csi", rig.Current.Chart, "--set", sidecar + ",failover.mode=enforce,failover.fence=detach"}, args...)...)
		}

		if !strings.Contains(render("--values", filepath.Join(last.Chart, "values.yaml")), "--require-proof=false") {
			t.Error("with a full copy of the release's values, requireProof: false does not reach the program")
		}
		if strings.Contains(render("--set", "nodeMonitor.enabled=false"), "kind: DaemonSet") {
			t.Error("the node monitor can no longer be left out")
		}
	})
}

// The release has used this fence without a test.
func TestUntestedFenceWaitsAfterTheUpgradeUnlessRequireProofIsOff(t *testing.T) {
	forEachRelease(t, func(t *testing.T, last release) {
		ctx, c := startClassFenced(t, last, classfence.Detach, nil, untested)
		c.takeOver(ctx, rig.Current)
		c.must(c.Nodes[0].Partition(ctx))
		c.MustAwait(ctx, t, "the move is decided", func() bool { return c.isDeleted() || c.HasEvent(c.old.Name, "FailoverRefused", "FenceNotTrusted") })
		c.wantStays(ctx)

		c.takeOver(ctx, rig.Current, "--require-proof=false")
		c.awaitMoved(ctx, fencedClaim, c.old)
		c.awaitOneWriter(ctx)
	})
}

func TestUntestedPowerDeviceIsUsedWithRequireProofOff(t *testing.T) {
	forEachRelease(t, func(t *testing.T, last release) {
		fx := start(t, last, func(cfg *rig.Config) {
			asCluster(cfg)
			cfg.Redfish, cfg.AcceptUntested = true, true
		})
		fx.handOverPowerFence(rig.Context(t, changeTimeout), fx.Nodes[0], bmc.ForceOff, rig.Current)
	})
}
