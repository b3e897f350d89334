package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// nodesOf returns the databases' nodes, padded with other nodes to n.
func (w *world) nodesOf(dbs []*database, n int) (nodes []*rig.Node) {
	for _, db := range dbs {
		if node := w.NodeNamed(db.pod.Spec.NodeName); !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	for _, node := range w.Nodes {
		if len(nodes) < n && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// Pods move as long as at most --max-failing-nodes fail. If one more node fails, nothing moves and one
// event explains why, even if the failures are staggered.
func TestRackFails(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas = 5, 1
		// A Lease is stale after half of this, long before Kubernetes marks the node unreachable.
		cfg.NodeArgs = []string{"--lease-duration=4s"}
		cfg.Values = append(append(cfg.Values, longLeases...), "failover.maxFailingNodes=40%")
	})
	ctx := testContext(t)
	var dbs []*database
	for i := range 3 {
		dbs = append(dbs, w.createDatabase(ctx, t, fmt.Sprintf("rack-%d", i+1), w.Nodes[i].Name))
	}
	for _, db := range dbs {
		db.awaitFirstPod(ctx)
		db.awaitWrite(ctx)
	}

	within := w.nodesOf(dbs[:2], 2)
	for _, node := range within {
		rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	}
	began := time.Now()
	for _, db := range dbs[:2] {
		db.awaitMoved(ctx)
	}
	t.Logf("both pods write elsewhere after %v", time.Since(began))
	dbs[2].wantUntouched(ctx)
	for _, node := range within {
		dbs[0].recoverNode(ctx, node, nodectl.PowerOff)
	}

	beyond := w.nodesOf(dbs, 3)
	before := len(w.deletions(dbs[0].pod.Name)) + len(w.deletions(dbs[1].pod.Name))
	for i, node := range beyond {
		if i == 1 {
			<-time.After(2 * time.Second) // the first has renewed its Lease longer ago
		}
		rig.Must(t, node.Agent.Inject(ctx, nodectl.Partition))
	}
	dbs[0].await(ctx, "all are unreachable", func() bool {
		return !slices.ContainsFunc(beyond, func(n *rig.Node) bool { return kube.NodeReady(w.Node(n.Name)) })
	})
	for _, db := range dbs {
		db.awaitEvent(ctx, "FailoverDelayed", "BreakerOpen")
	}
	for _, node := range beyond {
		rig.Must(t, node.Agent.Release(ctx))
	}
	dbs[0].await(ctx, "all are back", func() bool {
		return !slices.ContainsFunc(beyond, func(n *rig.Node) bool { return !kube.NodeReady(w.Node(n.Name)) })
	})
	for _, db := range dbs {
		db.wantUntouched(ctx)
		db.awaitWrite(ctx)
	}
	if n := len(w.deletions(dbs[0].pod.Name)) + len(w.deletions(dbs[1].pod.Name)); n != before {
		t.Errorf("%d pods were evicted", n-before)
	}
	if n := len(w.Events(rig.Driver, "FailoverBreakerOpen")); n != 1 {
		t.Errorf("%d events say that too many nodes fail, want 1", n)
	}
}
