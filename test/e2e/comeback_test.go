package e2e

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// A pod returns to a node whose storage path is still broken. The volume cannot be mounted, so no health
// check covers it. The pod is moved again.
func TestFoundB5_PodThatComesBackToTheBrokenPath(t *testing.T) {
	w := sharedWorld(t)
	node := w.reserveNode(t)
	// Allow for two moves and the failing mount between them.
	ctx := rig.Context(t, 2*testTimeout)
	db := w.startDatabase(ctx, t, "comeback", node)
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	db.awaitHoldReleased(ctx, node)
	db.await(ctx, "it is noted that the volume failed on "+node, func() bool {
		pv := w.PV(db.pv.Name)
		return pv != nil && pv.Annotations["ha-sidecar.io/failed-nodes"] == node
	})
	broken := w.NodeNamed(node).Driver
	fault := inject(ctx, t, broken, simctl.Fault{
		Method: "NodeStageVolume", Volume: db.id(), Node: node, Code: codes.Internal, Message: "no path to the array",
	})

	db.recreatePodOn(ctx, node)
	if _, err := broken.AwaitHits(ctx, fault, 1); err != nil {
		t.Fatal(err)
	}
	db.awaitMoved(ctx)
	if !w.HasEvent(db.name, "VolumeConditionAbnormal", "(MountFails)") {
		t.Error("no event on the claim reports the mount that fails")
	}
}

// recreatePodOn deletes the pod and forces its replacement onto node by cordoning all others.
func (db *database) recreatePodOn(ctx context.Context, node string) {
	db.t.Helper()
	cordonOthers := func(cordoned bool) {
		// Not ctx: the nodes must be uncordoned even after a timeout.
		ctx := rig.Context(db.t, testTimeout)
		for _, n := range db.Nodes {
			if n.Name != node {
				rig.Check(db.t, db.Cordon(ctx, n.Name, cordoned))
			}
		}
	}
	cordonOthers(true)
	defer cordonOthers(false)
	old := db.pod.UID
	rig.Must(db.t, db.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, db.pod.Name, withUID(old)))
	db.await(ctx, "the next pod is on "+node, func() bool {
		pod := db.Pod(rig.Namespace, db.name+"-0")
		if pod == nil || pod.UID == old || pod.Spec.NodeName != node {
			return false
		}
		db.pod = pod
		return true
	})
}
