package e2e

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// TestNodeFailsWithTheControlPlane: a node fails, and with it what should move its pods, or
// see to it that they run again.
func TestNodeFailsWithTheControlPlane(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas, cfg.ControllerManagerApart = 4, 0, true
	})
	t.Run("the-leader-is-cut-off-with-its-node", w.leaderIsCutOff)
	t.Run("the-API-server-is-out-of-reach", w.apiIsOutOfReach)
	t.Run("kube-controller-manager-restarts", w.controllerManagerRestarts)
}

// cutAPI is a cut between replicas and the API server, for the time of the test, and the flag
// that leads through it.
func (w *world) cutAPI(ctx context.Context, t *testing.T) (*rig.Cut, string) {
	t.Helper()
	c, kubeconfig, err := w.CutAPI(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c, "--kubeconfig=" + kubeconfig
}

// replica starts one. It ends with the test.
func (w *world) replica(ctx context.Context, t *testing.T, flags ...string) *rig.Sidecar {
	t.Helper()
	s, err := w.StartSidecar(ctx, flags...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func (w *world) leads(ctx context.Context, t *testing.T, s *rig.Sidecar) {
	t.Helper()
	if err := w.Await(ctx, s.Name+" leads", func() bool { return w.Leader() == s }); err != nil {
		t.Fatal(err)
	}
}

// The leader runs on, but reaches neither the API server nor the driver. It ends before
// another one leads, which moves the pods. What it had sent arrives later, and harms nobody.
func (w *world) leaderIsCutOff(t *testing.T) {
	ctx := bounded(t)
	api, flag := w.cutAPI(ctx, t)
	driver, socket, err := w.CutDriver("leader")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(driver.Close)
	old := w.replica(ctx, t, flag, "--csi-address="+socket)
	w.leads(ctx, t, old)
	next := w.replica(ctx, t)
	db := w.database(ctx, t, "leader-cut-off", "node-1")
	node := w.nodeNamed("node-1")
	if err := node.Agent.Inject(ctx, nodectl.Partition); err != nil {
		t.Fatal(err)
	}
	db.await(ctx, "the node is given up", func() bool { return !ready(w.Node(node.Name)) })
	api.Freeze()
	driver.Freeze()
	frozen := time.Now()
	w.leads(ctx, t, next)
	t.Logf("another replica leads %v after the leader was cut off", time.Since(frozen))
	select {
	case <-old.Done():
	default:
		t.Error("the old leader still runs")
	}
	if code := old.ExitCode(); code != 1 {
		t.Errorf("the old leader ended with %d, want 1", code)
	}
	db.moves(ctx)
	api.Thaw()
	driver.Thaw()
	db.returns(ctx, node, nodectl.Partition)
}

// While ha-sidecar does not reach the API server, a node comes back that it knows to be down
// and would have moved the pods off. They stay. What was begun before is finished.
func (w *world) apiIsOutOfReach(t *testing.T) {
	ctx := bounded(t)
	api, flag := w.cutAPI(ctx, t)
	old := w.replica(ctx, t, flag)
	w.leads(ctx, t, old)
	next := w.replica(ctx, t, flag)
	begun, expected := w.database(ctx, t, "begun", "node-2"), w.database(ctx, t, "expected-back", "node-3")
	fence := begun.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	expected.cordon(ctx, "node-3", true)
	off, away := w.nodeNamed("node-2"), w.nodeNamed("node-3")
	for _, node := range []*rig.Node{off, away} {
		if err := node.Agent.Inject(ctx, nodectl.Partition); err != nil {
			t.Fatal(err)
		}
	}
	begun.hits(ctx, fence, 1)
	expected.awaitEvent(ctx, "FailoverDelayed", "Maintenance")

	api.Freeze()
	expected.cordon(ctx, away.Name, false)
	if err := away.Agent.Release(ctx); err != nil {
		t.Fatal(err)
	}
	expected.await(ctx, "the node is back", func() bool { return ready(w.Node(away.Name)) })
	select {
	case <-old.Done():
	case <-ctx.Done():
		t.Fatal("the leader does not end")
	}
	if err := w.Driver.Clear(ctx, fence); err != nil {
		t.Fatal(err)
	}
	begun.podStays(ctx)
	api.Thaw()
	thawed := time.Now()
	w.leads(ctx, t, next)
	begun.moves(ctx)
	t.Logf("the move was finished %v after the API server was back", time.Since(thawed))
	expected.untouched(ctx)
	expected.writes(ctx)
	begun.returns(ctx, off, nodectl.Partition)
}

// kube-controller-manager is killed between the fence and the detach, which it never sees.
// When it is back, the pod runs elsewhere.
func (w *world) controllerManagerRestarts(t *testing.T) {
	ctx := bounded(t)
	w.replica(ctx, t)
	db := w.database(ctx, t, "without-manager", "node-4")
	node := w.nodeNamed("node-4")
	fence := db.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		t.Fatal(err)
	}
	db.hits(ctx, fence, 1)
	if va := db.liveAttachment(ctx); va == nil || !volume.Fenced(va) {
		t.Fatalf("no fence is recorded: %v", va)
	}
	w.KillControllerManager()
	if err := w.Driver.Clear(ctx, fence); err != nil {
		t.Fatal(err)
	}
	db.await(ctx, "the volume is detached", func() bool { return db.attachment(node.Name) == nil })
	if err := w.StartControllerManager(ctx); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	db.moves(ctx)
	t.Logf("the pod writes elsewhere %v after kube-controller-manager was back", time.Since(began))
	db.returns(ctx, node, nodectl.PowerOff)
}
