//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// Two drivers have volumes on a failing node. The volumes of a driver without ha-sidecar are left alone.
// If both drivers have one, each moves its own pods.
func TestNodeWithTwoDriversFails(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Replicas, cfg.TwoDrivers, cfg.Beside = 1, true, enforceValues(longLeases...)
		cfg.Values = append(cfg.Values, longLeases...)
		// Without the out-of-service taint, Kubernetes needs up to this period to notice a detach.
		cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--attach-detach-reconcile-sync-period=10s")
	})
	ctx := testContext(t)
	attacher, err := w.StartOther(ctx, "csi-attacher", "/metrics", "--csi-address="+w.SecondSocket())
	rig.Must(t, err)
	const node = "node-1"
	ours, other := w.startDatabase(ctx, t, "with-sidecar", node), w.startSecondDriverDatabase(ctx, t, "without-sidecar", node)
	failing := w.NodeNamed(node)
	fails := func() {
		t.Helper()
		rig.Must(t, failing.Agent.Inject(ctx, nodectl.Partition))
	}

	fails()
	began := time.Now()
	ours.awaitMoved(ctx)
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
	t.Logf("the pods of both drivers write elsewhere after %v, taint out-of-service: %v", time.Since(began), w.wasOutOfService(node))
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
