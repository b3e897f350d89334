//go:build integration

package e2e

import (
	"context"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var disksAndShares = map[string]string{state.ReadWriteManyParameter: state.Share}

func TestPassOnADiskDoesNotCoverTheSharesOfItsClass(t *testing.T) {
	ctx, w := storageWorld(t, disksAndShares, asCluster(classfence.Detach), byHelm, untested)
	w.fenceTest(ctx, t, "node-2").Want(t, 0, "PASSED")
	w.wantOnlyTheDiskToMove(ctx, t)

	t.Log("Now that the class has a share, the test tries one.")
	w.fenceTest(ctx, t, "node-2").Want(t, 3, "FAILED", "reached the volume")
}

func TestSidecarDoesNotTakeTheUnpublishOfAShareForAFence(t *testing.T) {
	ctx, w := storageWorld(t, disksAndShares)
	w.wantOnlyTheDiskToMove(ctx, t)
}

// wantOnlyTheDiskToMove cuts off node-1, which has a pod with a disk and one with a share.
func (w *world) wantOnlyTheDiskToMove(ctx context.Context, t *testing.T) {
	t.Helper()
	disk, share := w.newClaim(ctx, t, "disk").runOn(ctx, "node-1"), w.newClaim(ctx, t, "share", v1.ReadWriteMany).runOn(ctx, "node-1")
	rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
	disk.awaitMoved(ctx)
	disk.wantCutOff(ctx)

	share.awaitDecision(ctx, "FenceNotTrusted")
	share.awaitWriteAfter(ctx, time.Now().Add(time.Second))
	share.wantIntact()
	share.wantNeverMoved(ctx)
}
