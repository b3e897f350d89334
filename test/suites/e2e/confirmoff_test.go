//go:build integration

package e2e

import (
	"context"
	"os/exec"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func (w *world) runPlugin(ctx context.Context, t *testing.T, args ...string) rig.Screen {
	t.Helper()
	plugin, err := rig.Program(rig.Plugin)
	rig.Must(t, err)
	cmd := exec.CommandContext(ctx, plugin, append(args, "--kubeconfig="+w.Cluster.Kubeconfig())...)
	out, _ := cmd.CombinedOutput()
	return rig.Screen{Text: string(out), ExitCode: cmd.ProcessState.ExitCode()}
}

func TestNodeIsConfirmedOffWithoutALeaderUntilItBoots(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, Values: enforceValues(longLeases...), SidecarArgs: append([]string{"--lease-grace=10s"}, quickArgs...),
		ClusterArgs: []string{"kube-controller-manager=--node-monitor-grace-period=16s", "kube-controller-manager=--node-monitor-period=1s"},
	})
	ctx := rig.Context(t, 3*testTimeout)
	db := w.startDatabase(ctx, t, "confirmed", "node-1")
	db.keepsHold = true
	awaitOn := func(node string) {
		for _, subject := range []string{"sts/" + db.name, "pvc/" + db.pv.Spec.ClaimRef.Name} {
			_, err := w.AwaitStatus(ctx, subject+" on "+node, func(s status.Status) bool { return len(s.Pods) == 1 && s.Pods[0].Node == node }, subject)
			rig.Must(t, err)
		}
	}
	awaitOn("node-1")
	w.runPlugin(ctx, t, "status", "-n", "typo").Want(t, 1, "namespace typo does not exist")
	w.runPlugin(ctx, t, "confirm-off", "node-1", "--yes").Want(t, 1, "a node that responds")

	rig.Must(t, w.StopSidecars())
	node := w.NodeNamed("node-1")
	rig.Must(t, node.SwitchOff(ctx))
	w.MustAwait(ctx, t, "node-1 is Unknown", func() bool { return nodestate.Reported(w.Node(node.Name)).Unknown() })
	w.runPlugin(ctx, t, "confirm-off", "node-1").Want(t, 1, "add --yes")
	w.runPlugin(ctx, t, "confirm-off", "node/node-1", "--yes").Want(t, 0, db.pod.Name, "is confirmed off")
	db.restartSidecar(ctx)
	db.awaitMoved(ctx)
	awaitOn("node-2")
	if !nodestate.DeclaresOff(w.Node(node.Name)) {
		t.Fatal("the taint was removed before the node booted")
	}

	_, err := w.Client.CoreV1().Nodes().Patch(ctx, node.Name, types.MergePatchType, []byte(`{"status":{"nodeInfo":{"bootID":"next"}}}`), metav1.PatchOptions{}, "status")
	rig.Must(t, err)
	w.MustAwait(ctx, t, "the taint is removed", func() bool { return !nodestate.HasOutOfService(w.Node(node.Name)) })
}
