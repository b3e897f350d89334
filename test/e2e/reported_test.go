package e2e

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// kube-controller-manager restarts during a fence, misses the detach and waits for the node to unmount the
// volume. An event on the node recommends a reboot, and only then is the move reported as done.
func TestFoundB7_ControllerManagerMissesTheDetach(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1, ControllerManagerApart: true,
		Values:      enforceValues(),
		SidecarArgs: quickArgs,
	})
	ctx := rig.Context(t, 3*testTimeout)
	db := w.startDatabase(ctx, t, "found-b7", "node-1")
	old := db.pod
	node := w.NodeNamed(old.Spec.NodeName)
	inject(ctx, t, node.Driver, simctl.Fault{Method: "NodeUnpublishVolume", Volume: db.id(), Hang: true})
	fence := db.inject(ctx, simctl.Fault{Method: unpublish, Hang: true})
	db.breakPath(ctx)
	db.awaitHits(ctx, fence, 1)
	w.KillControllerManager()
	rig.Must(t, w.Driver.Clear(ctx, fence))
	db.await(ctx, "the volume is detached", func() bool { return db.attachment(node.Name) == nil })
	rig.Must(t, w.StartControllerManager(ctx))
	begun := time.Now()
	reported := func() bool {
		return slices.ContainsFunc(w.Node(node.Name).Status.VolumesAttached, func(a v1.AttachedVolume) bool {
			return a.Name == volume.UniqueName(rig.Driver, volume.Handle(db.id()))
		})
	}
	db.await(ctx, "an event says what to do", func() bool { return len(w.Events(node.Name, "FailoverStillReported")) > 0 })
	t.Logf("the event came %v after the restart", time.Since(begun))
	if !reported() || len(w.Events(node.Name, "FailoverDone")) > 0 {
		t.Errorf("reported as attached: %v, events %v", reported(), w.Events(node.Name, "FailoverDone"))
	}
	begun = time.Now()
	rig.Must(t, node.Driver.Clear(ctx))
	w.reboot(ctx, t, node.Name)
	db.await(ctx, "the move is done", func() bool { return len(w.Events(node.Name, "FailoverDone")) > 0 })
	db.awaitMoved(ctx)
	t.Logf("the pod writes %v after the reboot", time.Since(begun))
	db.repairPaths(ctx)
}
