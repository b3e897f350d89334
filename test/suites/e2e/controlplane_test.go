//go:build integration

package e2e

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// A node fails together with a component that the failover depends on.
func TestNodeFailsWithTheControlPlane(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas, cfg.ControllerManagerApart = 4, 0, true
	})
	t.Run("the-leader-is-cut-off-with-its-node", w.leaderIsCutOff)
	t.Run("the-API-server-is-out-of-reach", w.apiIsOutOfReach)
	t.Run("kube-controller-manager-restarts", w.controllerManagerRestarts)
}

// apiLink returns a link to the API server and the flag that makes a replica use it.
func (w *world) apiLink(ctx context.Context, t *testing.T) (*rig.Link, string) {
	t.Helper()
	c, kubeconfig, err := w.LinkToAPI(ctx)
	rig.Must(t, err)
	t.Cleanup(c.Close)
	return c, "--kubeconfig=" + kubeconfig
}

// startReplica starts a replica that runs until the test ends.
func (w *world) startReplica(ctx context.Context, t *testing.T, flags ...string) *rig.Sidecar {
	t.Helper()
	s, err := w.StartSidecar(ctx, flags...)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, s.Stop()) })
	return s
}

func (w *world) awaitLeader(ctx context.Context, t *testing.T, s *rig.Sidecar) {
	t.Helper()
	w.MustAwait(ctx, t, s.Name+" leads", func() bool { return w.Leader() == s })
}

// The leader loses both the API server and the driver. It exits before the next leader takes over and
// moves the pod. Its delayed requests do no harm when they arrive.
func (w *world) leaderIsCutOff(t *testing.T) {
	ctx := testContext(t)
	api, flag := w.apiLink(ctx, t)
	driver, socket, err := w.LinkToDriver("leader")
	rig.Must(t, err)
	t.Cleanup(driver.Close)
	old := w.startReplica(ctx, t, flag, "--csi-address="+socket)
	w.awaitLeader(ctx, t, old)
	next := w.startReplica(ctx, t)
	db := w.startDatabase(ctx, t, "leader-cut-off", "node-1")
	node := w.NodeNamed("node-1")
	rig.Must(t, node.Agent.Inject(ctx, nodectl.Partition))
	db.await(ctx, "the node is unreachable", func() bool { return !nodestate.Reported(w.Node(node.Name)).Ready() })
	api.Freeze()
	driver.Freeze()
	frozen := time.Now()
	w.awaitLeader(ctx, t, next)
	t.Logf("another replica leads %v after the leader was cut off", time.Since(frozen))
	if !old.Exited() {
		t.Error("the old leader still runs")
	}
	if code := old.ExitCode(); code != 1 {
		t.Errorf("the old leader ended with %d, want 1", code)
	}
	db.awaitMoved(ctx)
	api.Thaw()
	driver.Thaw()
	db.recoverNode(ctx, node, nodectl.Partition)
}

// A failed node recovers while ha-sidecar cannot reach the API server, so its pod stays. A move that had
// already started on another node completes.
func (w *world) apiIsOutOfReach(t *testing.T) {
	ctx := testContext(t)
	api, flag := w.apiLink(ctx, t)
	old := w.startReplica(ctx, t, flag)
	w.awaitLeader(ctx, t, old)
	next := w.startReplica(ctx, t, flag)
	begun, expected := w.startDatabase(ctx, t, "begun", "node-2"), w.startDatabase(ctx, t, "expected-back", "node-3")
	fence := begun.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	expected.cordon(ctx, "node-3", true)
	off, away := w.NodeNamed("node-2"), w.NodeNamed("node-3")
	for _, node := range []*rig.Node{off, away} {
		rig.Must(t, node.Agent.Inject(ctx, nodectl.Partition))
	}
	begun.awaitHits(ctx, fence, 1)
	expected.awaitEvent(ctx, "FailoverDelayed", "Maintenance")

	api.Freeze()
	expected.cordon(ctx, away.Name, false)
	rig.Must(t, away.Agent.Release(ctx))
	expected.await(ctx, "the node is back", func() bool { return nodestate.Reported(w.Node(away.Name)).Ready() })
	select {
	case <-old.Done():
	case <-ctx.Done():
		t.Fatal("the leader does not end")
	}
	rig.Must(t, w.Driver.Clear(ctx, fence))
	begun.wantPodExists(ctx)
	api.Thaw()
	thawed := time.Now()
	w.awaitLeader(ctx, t, next)
	begun.awaitMoved(ctx)
	t.Logf("the move was finished %v after the API server was back", time.Since(thawed))
	expected.wantUntouched(ctx)
	expected.awaitWrite(ctx)
	begun.recoverNode(ctx, off, nodectl.Partition)
}

// kube-controller-manager is killed between the fence and the detach. The pod runs on another node once it
// restarts.
func (w *world) controllerManagerRestarts(t *testing.T) {
	ctx := testContext(t)
	w.startReplica(ctx, t)
	db := w.startDatabase(ctx, t, "without-manager", "node-4")
	node := w.NodeNamed("node-4")
	fence := db.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	db.awaitHits(ctx, fence, 1)
	if va := db.liveAttachment(ctx); va == nil || !volume.Fenced(va) {
		t.Fatalf("no fence is recorded: %v", va)
	}
	w.KillControllerManager()
	rig.Must(t, w.Driver.Clear(ctx, fence))
	db.await(ctx, "the volume is detached", func() bool { return db.attachment(node.Name) == nil })
	rig.Must(t, w.StartControllerManager(ctx))
	began := time.Now()
	db.awaitMoved(ctx)
	t.Logf("the pod writes elsewhere %v after kube-controller-manager was back", time.Since(began))
	db.recoverNode(ctx, node, nodectl.PowerOff)
}

// kube-controller-manager restarts during a fence and misses the detach, and the node cannot unmount the volume.
// The move ends without a reboot, because the volume has left status.volumesInUse.
func TestControllerManagerMissesTheDetach(t *testing.T) {
	t.Parallel()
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
	db.awaitMoved(ctx)
	db.await(ctx, "the move is done", func() bool { return w.HasEvent(node.Name, "FailoverDone", db.pv.Name) })
	db.repairPaths(ctx)
}
