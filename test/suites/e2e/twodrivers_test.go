//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// Two drivers have volumes on a failing node, and a pod there is Terminating. Neither delays the move, and the
// volumes of a driver without ha-sidecar are left alone. If both drivers have one, each moves its own pods.
func TestNodeWithTwoDriversFails(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Replicas, cfg.TwoDrivers, cfg.Beside = 1, true, enforceValues(longLeases...)
		cfg.Values = append(cfg.Values, longLeases...)
		withoutAttachmentChecks(cfg)
	})
	ctx := rig.Context(t, 2*testTimeout)
	attacher, err := w.StartOther(ctx, "csi-attacher", "/metrics", "--csi-address="+w.SecondSocket(), "--kubeconfig="+w.Cluster.Kubeconfig())
	rig.Must(t, err)
	const node = "node-1"
	ours, other := w.startDatabase(ctx, t, "with-sidecar", node), w.startSecondDriverDatabase(ctx, t, "without-sidecar", node)
	terminating := w.runPod(ctx, t, "terminating", stateless(node))
	failing := w.NodeNamed(node)
	fails := func() {
		t.Helper()
		rig.Must(t, failing.Agent.Inject(ctx, nodectl.Partition))
	}

	fails()
	rig.Must(t, w.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, terminating.Name, metav1.DeleteOptions{}))
	began := time.Now()
	ours.awaitMoved(ctx)
	want := []v1.UniqueVolumeName{volume.UniqueName(rig.SecondDriver, volume.Handle(other.id()))}
	if inUse := w.Node(node).Status.VolumesInUse; !slices.Equal(inUse, want) || w.Pod(rig.Namespace, terminating.Name) == nil {
		t.Errorf("%s has the volumes %v in use, want %v and its Terminating pod", node, inUse, want)
	}
	t.Logf("the pod of the driver with ha-sidecar writes elsewhere after %v", time.Since(began))
	other.wantUntouched(ctx)
	other.awaitWrite(ctx) // the node is cut off, and its storage is not
	publications, err := w.Second.Publications(ctx)
	rig.Must(t, err)
	if len(publications) != 1 || publications[0].Node != node {
		t.Errorf("the other driver's publications: %v, want that to %s", publications, node)
	}
	if w.wasOutOfService(node) {
		t.Errorf("%s had the taint out-of-service, by which Kubernetes detaches the other driver's volume", node)
	}
	ours.recoverNode(ctx, failing, nodectl.Partition)

	rig.Must(t, attacher.Stop())
	if _, err := w.StartBeside(ctx); err != nil {
		t.Fatal(err)
	}
	ours.unfenceAfterUnmount(ctx, failing)
	ours.awaitHoldReleased(ctx, node)
	again := w.startDatabase(ctx, t, "with-sidecar-too", node)
	fails()
	began = time.Now()
	again.awaitMoved(ctx)
	other.awaitMoved(ctx)
	t.Logf("the pods of both drivers write elsewhere after %v", time.Since(began))
	rig.Must(t, failing.Agent.Release(ctx))
	ledger, err := w.Second.Ledger(ctx)
	rig.Must(t, err)
	rig.Check(t, rig.CheckExclusive(ledger))
}

// startSecondDriverDatabase starts a database on a SecondDriver volume. It is not cleaned up.
func (w *world) startSecondDriverDatabase(ctx context.Context, t *testing.T, name, node string) *database {
	t.Helper()
	pv, err := w.NewSecondVolume(ctx, name)
	rig.Must(t, err)
	db := &database{world: w, t: t, name: name, pv: pv}
	db.start(ctx, node)
	db.awaitFirstPod(ctx)
	db.awaitWrite(ctx)
	return db
}

// wasOutOfService reports whether the node ever had the out-of-service taint.
func (w *world) wasOutOfService(name string) bool {
	return slices.ContainsFunc(w.Observer.Changes(), func(ch rig.Change) bool {
		node, ok := ch.New.(*v1.Node)
		return ok && node.Name == name && rig.HasTaint(node, v1.TaintNodeOutOfService)
	})
}
