//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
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

func withoutAttachmentChecks(cfg *rig.Config) {
	cfg.ClusterArgs = append(cfg.ClusterArgs, rig.NoAttachmentChecks)
}

// The database moves soon after Kubernetes marks its node unreachable. No line is lost or duplicated, even
// if the old process keeps writing.
func TestNodeFails(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, withoutAttachmentChecks)
	for _, tc := range []struct {
		name  string
		fault nodectl.Fault
		// first runs before the node fails, and more runs once it is marked unreachable.
		first, more func(ctx context.Context, db *database, node *rig.Node)
	}{
		{name: "kk65392-powered-off", fault: nodectl.PowerOff},
		{name: "kk61832-cut-off", fault: nodectl.Partition},
		{name: "with-the-leader", fault: nodectl.PowerOff, first: func(ctx context.Context, db *database, _ *rig.Node) {
			// On a slow machine a replica may have lost its lease and exited, and nothing restarts it.
			if slices.ContainsFunc(db.Sidecars, (*rig.Sidecar).Exited) {
				_, err := db.StartSidecar(ctx)
				rig.Must(db.t, err)
			}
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
			db.await(ctx, node.Name+" is unreachable", func() bool { return !nodestate.Reported(w.Node(node.Name)).Ready() })
			given := time.Now()
			if tc.more != nil {
				tc.more(ctx, db, node)
			}
			db.awaitMoved(ctx)
			t.Logf("unreachable after %v, writes elsewhere %v later", given.Sub(began), time.Since(given))
			if w.wasOutOfService(node.Name) {
				t.Errorf("%s had the taint out-of-service", node.Name)
			}
			db.recoverNode(ctx, node, tc.fault)
		})
	}
}

// With a short silence, the database moves before Kubernetes marks the node unreachable.
func TestNodeFailsByItsLease(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1,
		Values:      append([]string{"failover.mode=enforce", "failover.fence=detach"}, quickValues...),
		SidecarArgs: append([]string{"--node-failure=5s", "--lease-grace=5s"}, quickArgs...),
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
	if !nodestate.Reported(w.Node(node.Name)).Ready() {
		t.Errorf("Kubernetes marked %s unreachable before the move", node.Name)
	}
	db.recoverNode(ctx, node, nodectl.PowerOff)
}
