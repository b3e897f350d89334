//go:build integration

package e2e

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// Without a fence the pod stays on a failed node until the cloud reports that the machine is off.
func TestPodLeavesAMachineThatIsOffWithoutAFence(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas = 2, 1
		cfg.Values = enforceValues("failover.fence=none")
		cfg.ClusterArgs = cfg.ClusterArgs[1:] // checks every 2 s what is attached
	})
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "machine-off", "")
	node := w.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	db.awaitEvent(ctx, "FailoverRefused", "fence")
	db.wantUntouched(ctx)
	w.declareOff(ctx, t, node.Name)
	db.awaitMoved(ctx)
	db.recoverNode(ctx, node, nodectl.PowerOff)
}
