package e2e

import (
	"context"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// forceDelete is kubectl delete pod --force.
func (db *database) forceDelete(ctx context.Context) {
	db.t.Helper()
	now := withUID(db.pod.UID)
	now.GracePeriodSeconds = new(int64)
	rig.Must(db.t, db.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, db.pod.Name, now))
}

// A user force-deletes an evicted pod that is stuck. The node cannot unmount the volume, but the volume is
// still fenced and detached.
func TestFoundB6_ForceDeletedInTheMiddleOfAMove(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1,
		Values:      enforceValues(),
		SidecarArgs: []string{"--attacher-timeout=5s"}, // and the default --suspect-for
	})
	const node = "node-1"
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "found-b6", node)
	db.hangContainerStop(ctx)
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "")
	db.forceDelete(ctx)
	db.awaitMoved(ctx)
	if !db.hasPodEvent("WaitsForFailover", "still attached to node "+node) {
		t.Error("the pod that waited has no event")
	}
}
