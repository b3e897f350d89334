package e2e

import (
	"context"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// nodesWorld starts a world in which kube-controller-manager quickly marks failed nodes unreachable.
func nodesWorld(t *testing.T, changes ...func(*rig.Config)) *world {
	t.Helper()
	cfg := rig.Config{
		Nodes: 3, Replicas: 2,
		Values:      enforceValues(shortLeases...),
		SidecarArgs: append([]string{"--lease-grace=3s"}, quickArgs...),
		ClusterArgs: []string{
			"kube-controller-manager=--attach-detach-reconcile-sync-period=1m",
			"kube-controller-manager=--node-monitor-grace-period=8s", "kube-controller-manager=--node-monitor-period=1s",
		},
	}
	for _, change := range changes {
		change(&cfg)
	}
	return ownWorld(t, cfg)
}

// cordon changes whether the scheduler may use a node.
func (db *database) cordon(ctx context.Context, node string, cordoned bool) {
	db.t.Helper()
	rig.Must(db.t, db.Cordon(ctx, node, cordoned))
}

// The database moves soon after Kubernetes marks its node unreachable. No line is lost or duplicated, even
// if the old process keeps writing.
func TestNodeFails(t *testing.T) {
	w := nodesWorld(t)
	for _, tc := range []struct {
		name  string
		fault nodectl.Fault
		// first runs before the node fails, and more runs once it is marked unreachable.
		first, more func(ctx context.Context, db *database, node *rig.Node)
	}{
		{name: "kk65392-powered-off", fault: nodectl.PowerOff},
		{name: "kk61832-cut-off", fault: nodectl.Partition},
		{name: "with-the-leader", fault: nodectl.PowerOff, first: func(_ context.Context, db *database, _ *rig.Node) {
			db.Leader().Kill()
		}},
		{name: "in-maintenance", fault: nodectl.PowerOff, first: func(ctx context.Context, db *database, node *rig.Node) {
			db.cordon(ctx, node.Name, true)
		}, more: func(ctx context.Context, db *database, node *rig.Node) {
			db.awaitEvent(ctx, "FailoverDelayed", "Maintenance")
			db.wantUntouched(ctx)
			db.cordon(ctx, node.Name, false)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ctx := testContext(t)
			db := w.startDatabase(ctx, t, tc.name, "")
			node := w.NodeNamed(db.pod.Spec.NodeName)
			if tc.first != nil {
				tc.first(ctx, db, node)
			}
			began := time.Now()
			rig.Must(t, node.Agent.Inject(ctx, tc.fault))
			db.await(ctx, node.Name+" is unreachable", func() bool { return !kube.NodeReady(w.Node(node.Name)) })
			given := time.Now()
			if tc.more != nil {
				tc.more(ctx, db, node)
			}
			db.awaitMoved(ctx)
			t.Logf("unreachable after %v, writes elsewhere %v later", given.Sub(began), time.Since(given))
			db.await(ctx, "the taint out-of-service is taken away", func() bool { return !rig.HasTaint(w.Node(node.Name), v1.TaintNodeOutOfService) })
			db.recoverNode(ctx, node, tc.fault)
		})
	}
}

// With --node-failure=lease, the database moves before Kubernetes marks the node unreachable.
func TestNodeFailsByItsLease(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1,
		Values:      append([]string{"failover.mode=enforce", "failover.fence=unpublish"}, quickValues...),
		SidecarArgs: append([]string{"--node-failure=lease", "--lease-grace=5s"}, quickArgs...),
		NodeArgs:    []string{"--lease-duration=10s"},
		ClusterArgs: []string{"kube-controller-manager=--attach-detach-reconcile-sync-period=1m"},
	})
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "by-its-lease", "")
	node := w.NodeNamed(db.pod.Spec.NodeName)
	began := time.Now()
	rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	db.awaitMoved(ctx)
	t.Logf("writes elsewhere after %v", time.Since(began))
	if !kube.NodeReady(w.Node(node.Name)) {
		t.Errorf("Kubernetes marked %s unreachable before the move", node.Name)
	}
	db.recoverNode(ctx, node, nodectl.PowerOff)
}

// recoverNode brings a failed node back and checks that its hold is released only if it rebooted.
func (db *database) recoverNode(ctx context.Context, node *rig.Node, fault nodectl.Fault) {
	db.t.Helper()
	start := node.StartAgent
	if fault == nodectl.Partition {
		start = func(ctx context.Context) error { return node.Agent.Release(ctx, fault) }
	}
	rig.Must(db.t, start(ctx))
	db.await(ctx, node.Name+" is back", func() bool { return kube.NodeReady(db.Node(node.Name)) })
	switch {
	case fault != nodectl.Partition:
		db.await(ctx, node.Name+" may have volumes again, since it was rebooted", func() bool { return !held(db.Node(node.Name)) })
	case !held(db.Node(node.Name)):
		db.t.Errorf("%s may have volumes again, and was not rebooted", node.Name)
	}
	db.awaitWrite(ctx)
}
