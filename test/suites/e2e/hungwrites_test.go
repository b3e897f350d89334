//go:build integration

package e2e

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

func TestFenceTestPassesWhenWritesHang(t *testing.T) {
	ctx, w := storageWorld(t, map[string]string{state.FencedMountParameter: state.Hangs}, asCluster(classfence.Detach), byHelm, untested)
	next := w.newClaim(ctx, t, "next")
	w.fenceTest(ctx, t, "node-1", "--timeout=100s").Want(t, 1, "PASSED", "--cleanup")

	t.Log("The write still hangs, so the node gets no volume until it has rebooted.")
	next.wantKeptOff(ctx, "node-1")
	w.powerCycle(ctx, t, "node-1")
	w.runPlugin(ctx, t, "fence", "test", "--cleanup").Want(t, 0)
	next.wantOnlyItsOwnWrites(ctx)
	w.wantNothingOfFenceTest(ctx, t)
}
