//go:build integration

package e2e

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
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

	rig.Must(t, retry.RetryOnConflict(retry.DefaultRetry, func() error {
		live, err := w.Client.CoreV1().Nodes().Get(ctx, node.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		live.Spec.Taints = append(live.Spec.Taints, v1.Taint{Key: cloudapi.TaintNodeShutdown, Effect: v1.TaintEffectNoSchedule})
		_, err = w.Client.CoreV1().Nodes().Update(ctx, live, metav1.UpdateOptions{})
		return err
	}))
	db.awaitMoved(ctx)
	db.recoverNode(ctx, node, nodectl.PowerOff)
}
