//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// Each subtest starts ha-sidecar with the flags that it needs.
func TestTwoNodes(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Nodes, cfg.Replicas = 2, 0
		cfg.Values = append(append(cfg.Values, longLeases...), "failover.maxFailingNodes=20%")
		cfg.Beside = enforceValues(append([]string{"driver.name=" + migratedDriver, "driver.createCSIDriver=true"}, longLeases...)...)
		cfg.ClusterArgs = cfg.ClusterArgs[1:] // checks every 2 s what is attached
	})
	t.Run("only pods that have opted in move", w.onlyOptedInPodsMove)
	t.Run("denied evictions are overridden", w.denialsAreOverridden)
	t.Run("a hold yields to a stateless pod", w.holdYieldsToAStatelessPod)
	t.Run("a hold yields when the other node dies", w.holdYieldsToADatabase)
	t.Run("a DaemonSet that reads does not keep the writer", w.readerDoesNotKeepTheWriter)
	t.Run("a spot instance is taken away", w.spotInstanceEnds)
	t.Run("a move ends without the permission for the status of nodes", w.moveEndsWithoutNodeStatus)
	t.Run("a static in-tree volume is moved", w.inTreeVolumeIsMoved)
}

// holdFirstNode moves a database to node-2 after a short loss of its path, which holds node-1 for an hour.
func (w *world) holdFirstNode(ctx context.Context, t *testing.T, name string) *database {
	t.Helper()
	w.restartWith(ctx, t, "--suspect-for=1h")
	db := w.startDatabase(ctx, t, name, "node-1")
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	db.repairPaths(ctx)
	if !held(w.Node("node-1")) {
		t.Fatal("node-1 is not held, so nothing is tested")
	}
	return db
}

func (w *world) holdYieldsToAStatelessPod(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	db := w.holdFirstNode(ctx, t, "makes-way")
	w.runPod(ctx, t, "stateless", stateless("node-1"))
	db.wantUntouched(ctx)
}

func (w *world) holdYieldsToADatabase(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	db := w.holdFirstNode(ctx, t, "returns")
	w.powerOff(ctx, t, "node-2")()
	db.awaitMoved(ctx)
	w.powerOn(ctx, t, "node-2")
}

// Kubernetes asks for the volume again on behalf of the reader. The node does not get it, because the old
// writer still runs there.
func (w *world) readerDoesNotKeepTheWriter(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-1"
	w.restartWith(ctx, t)
	db := w.provision(ctx, t, "shared", v1.ReadWriteMany)
	rig.Must(t, w.ProveFenceOf(ctx, db.pv, classfence.Detach))
	w.restartWith(ctx, t) // a new leader reads the pass at once
	db.start(ctx, node)
	db.awaitFirstPod(ctx)
	reader := w.runDaemonSet(ctx, t, db.template(node, pinTo(node), func(p *v1.PodTemplateSpec) {
		p.Labels["app"], p.Spec.Containers[0].Command, p.Spec.Containers[0].VolumeMounts[0].ReadOnly = "reader", idle, true
	}))
	attachment := db.attachment(node).Name
	db.partition(ctx)
	db.awaitMoved(ctx)
	db.await(ctx, "the reader has an event, and its volume is refused", func() bool {
		return w.HasEvent(reader.Name, "FailoverRefused", "DaemonSetPod") && w.HasEvent(attachment, "NodeHeld", "")
	})
	publications, err := w.Driver.Publications(ctx)
	rig.Must(t, err)
	if slices.ContainsFunc(publications, func(p simctl.Publication) bool { return p.Volume == db.id() && p.Node == node }) {
		t.Errorf("the volume is published to %s again", node)
	}
	if len(w.deletions(reader.Name)) > 0 {
		t.Error("the reader was deleted")
	}
	db.awaitWrite(ctx)
	w.powerOff(ctx, t, node)()
	w.powerOn(ctx, t, node)
}

// The kubelet reports its shutdown and fails the pod. The machine ends before the unmount, and its Node is deleted
// without ever being Unknown.
func (w *world) spotInstanceEnds(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-1"
	w.restartWith(ctx, t)
	db := w.startDatabase(ctx, t, "spot", node)
	reveal := w.powerOff(ctx, t, node)
	_, err := w.Client.CoreV1().Nodes().PatchStatus(ctx, node, []byte(`{"status":{"conditions":[{"type":"Ready","status":"False","reason":"KubeletNotReady"}]}}`))
	rig.Must(t, err)
	db.await(ctx, "the node takes no pods", func() bool { return rig.HasTaint(w.Node(node), v1.TaintNodeNotReady) })
	_, err = w.Client.CoreV1().Pods(rig.Namespace).Patch(ctx, db.pod.Name, types.MergePatchType, []byte(`{"status":{"phase":"Failed"}}`), metav1.PatchOptions{}, "status")
	rig.Must(t, err)
	db.await(ctx, "the successor waits for the volume", func() bool { return w.HasEvent(db.pod.Name, "FailedAttachVolume", "") })
	attachment := db.attachment(node).Name
	reveal()
	rig.Must(t, w.Client.CoreV1().Nodes().Delete(ctx, node, metav1.DeleteOptions{}))
	db.awaitMoved(ctx)
	db.await(ctx, "an event reports the fence", func() bool { return w.HasEvent(attachment, "ForceDetached", "the driver has acknowledged") })
	w.powerOn(ctx, t, node)
}

// kube-controller-manager notices the detach at its next check.
func (w *world) moveEndsWithoutNodeStatus(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	rig.Must(t, w.Revoke(ctx, "nodes/status"))
	w.restartWith(ctx, t)
	db := w.startDatabase(ctx, t, "unpatched", "node-1")
	rig.Must(t, w.NodeNamed("node-1").Agent.Inject(ctx, nodectl.PowerOff))
	db.awaitMoved(ctx)
	w.powerOn(ctx, t, "node-1")
	rig.Must(t, w.Regrant(ctx))
}
