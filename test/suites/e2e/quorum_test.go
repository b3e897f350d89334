//go:build integration

package e2e

import (
	"context"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Lifting the fence of node-1 needs a quorum, and after the failure of node-2 the quorum needs the daemon of node-1.
func TestRebootedNodeAdmitsTheStorageDaemonThatItsUnfenceNeeds(t *testing.T) {
	ctx, w := addonsWorld(t, withValues("failover.fenceAddresses={InternalIP}"), func(cfg *rig.Config) { cfg.DriverArgs = []string{"--quorum=2"} })
	evicted := w.runStorageDaemon(ctx, t, "node-1")
	w.runStorageDaemon(ctx, t, "node-2")
	w.runStorageDaemon(ctx, t, "node-3")
	rig.Must(t, w.StartCSIAddons(ctx))
	db := w.newClaim(ctx, t, "data").runOn(ctx, "node-1")
	db.cordon(ctx, "node-2", true)
	rig.Must(t, w.NodeNamed("node-1").SwitchOff(ctx))
	db.awaitMoved(ctx)

	// Kubernetes evicts the daemon after five minutes.
	rig.Must(t, w.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, evicted.Name, *metav1.NewDeleteOptions(0)))
	rig.Must(t, w.NodeNamed("node-2").SwitchOff(ctx))
	rig.Must(t, w.NodeNamed("node-1").SwitchOn(ctx))
	_, err := w.AwaitRunning(ctx, evicted.Name, string(evicted.UID))
	rig.Must(t, err)
	w.awaitClean(ctx, t, "node-1")
	w.newClaim(ctx, t, "later").runOn(ctx, "node-1")
	db.wantIntact()
}

// runStorageDaemon runs a pod that only the node can run, and that does not tolerate the hold.
func (w *world) runStorageDaemon(ctx context.Context, t *testing.T, node string) *v1.Pod {
	t.Helper()
	program, err := rig.Program("simdriver")
	rig.Must(t, err)
	template := v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"daemon": node}}, Spec: stateless(node)}
	template.Spec.Containers[0].Command = []string{program, "daemon", "--state-dir=" + w.StateDir(), "--node-id=" + node}
	pod, err := w.RunStatefulSet(ctx, "daemon-of-"+node, template)
	rig.Must(t, err)
	return pod
}
