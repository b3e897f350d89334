//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// decisionTime is several times what ha-sidecar needs here to switch a failed node off.
const decisionTime = 15 * time.Second

// No limit is set on failing nodes, and every node has a pod that a fence would free. kube-controller-manager and the
// leader outlive an outage of the API server, after which they find every Lease stale.
func TestMassFailuresSwitchNothingOff(t *testing.T) {
	t.Parallel()
	outage := 20 * time.Second
	if *defaults {
		outage = 3 * time.Minute
	}
	w := powerWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.ControllerManagerApart, cfg.NodeArgs = 4, true, []string{"--lease-duration=4s"}
		cfg.Values = append(cfg.Values, "leaderElection.leaseDuration=10m", "leaderElection.renewDeadline=9m")
		cfg.SidecarArgs = append(cfg.SidecarArgs, "--storm-cooldown=5s")
		// With this gate on, kube-controller-manager would first read each Lease from the API server.
		cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--feature-gates=NodeControllerLeaseCircuitBreaker=false")
	})
	var dbs []*database
	for _, node := range w.Nodes {
		dbs = append(dbs, w.startOnDisk(testContext(t), t, "on-"+node.Name, node.Name))
	}
	for _, tc := range []struct {
		name string
		fail func(context.Context, *testing.T)
	}{
		{"the API server is away", func(ctx context.Context, t *testing.T) { rig.Must(t, w.RestartCluster(ctx, outage)) }},
		{"the API server is away, and a new leader starts", func(ctx context.Context, t *testing.T) {
			rig.Must(t, w.StopSidecars())
			rig.Must(t, w.RestartCluster(ctx, outage))
			w.restartWith(ctx, t)
		}},
		{"all Leases are stale", func(ctx context.Context, t *testing.T) { w.failTogether(ctx, t, w.Nodes, nodectl.HungPing) }},
		{"half of the nodes are cut off", func(ctx context.Context, t *testing.T) { w.failTogether(ctx, t, w.Nodes[:2], nodectl.Partition) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ctx := rig.Context(t, outage+3*testTimeout)
			reportTo(t, dbs...)
			tc.fail(ctx, t)
			watchFor(ctx, t, decisionTime)
			if n := w.powerCalls(bmc.ForceOff); n != 0 {
				t.Fatalf("%d machines were switched off", n)
			}
			for _, db := range dbs {
				w.awaitClean(ctx, t, db.pod.Spec.NodeName)
				db.wantNeverMoved(ctx)
				db.awaitWriteAfter(ctx, time.Now())
			}
		})
	}
	t.Run("one node alone is then switched off", func(t *testing.T) {
		ctx := rig.Context(t, 2*testTimeout)
		reportTo(t, dbs...)
		w.fail(ctx, t, (*rig.Node).Partition, dbs[0]).awaitEnd(ctx)
	})
}

// failTogether injects a fault on the nodes, and a while after each has been marked unreachable ends it on one after the other.
func (w *world) failTogether(ctx context.Context, t *testing.T, nodes []*rig.Node, fault nodectl.Fault) {
	t.Helper()
	began := time.Now()
	for _, node := range nodes {
		rig.Must(t, node.Agent.Inject(ctx, fault))
	}
	w.MustAwait(ctx, t, "each node has been unreachable", func() bool {
		return !slices.ContainsFunc(nodes, func(n *rig.Node) bool {
			_, marked := w.Observer.First(began, func(ch rig.Change) bool {
				node, ok := ch.New.(*v1.Node)
				return ok && node.Name == n.Name && !nodestate.Reported(node).Ready()
			})
			return !marked
		})
	})
	watchFor(ctx, t, 2*decisionTime)
	for _, node := range nodes {
		rig.Must(t, node.Agent.Release(ctx))
		watchFor(ctx, t, 2*time.Second) // kubelets do not retry at the same moment
	}
}
