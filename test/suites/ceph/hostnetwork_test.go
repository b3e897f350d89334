//go:build integration && real

package ceph

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/ceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	rbdControllers   = "rook-ceph.rbd.csi.ceph.com-ctrlplugin"
	fsControllers    = "rook-ceph.cephfs.csi.ceph.com-ctrlplugin"
	rbdAttacherLease = "external-attacher-leader-rook-ceph-rbd-csi-ceph-com"
)

// In this layout, a node's fence also blocks the drivers' controllers on that node. The subtests share one cluster,
// because it takes minutes to start.
func TestWithControllersOnTheHostNetwork(t *testing.T) {
	ctx := rig.Context(t, setupBound+time.Duration(*faults+1)*faultBound)
	w := newWorld(ctx, t, append(allPatches(t), ceph.HostNetwork)...)
	w.subtest("PostgreSQLLeavesTheNodeOfTheActiveAttacher", w.failActiveAttacher)
	w.subtest("PodsMoveAfterRandomFaults", func() { w.failAtRandom(*faults) })
	w.verify(rig.Context(t, faultBound))
}

// failActiveAttacher kills the kubelet under the database and the active csi-attacher of RBD. That attacher goes on
// renewing its Lease, but behind the fence its driver can neither detach nor attach.
func (w *world) failActiveAttacher() {
	ctx := rig.Context(w.t, faultBound)
	attacher := w.activateAttacher(ctx, w.db.Pod().Spec.NodeName)
	f := w.fail(ctx, deadKubelet)
	w.awaitMove(ctx, f)
	fenced := w.firstBlock(ctx, f.began).Sub(f.began).Seconds()
	w.logf("  Ceph blocked the node after %.0f s, and the successor committed %.0f s later", fenced, f.commit-fenced)
	w.checkReplaced(attacher, f)
	w.repair(ctx, f)
	w.awaitProtected(ctx)
}

// activateAttacher makes the csi-attacher of RBD on the node the active one, and returns its pod. It restarts the
// other controllers of both drivers, so that their remaining Leases usually go to that node too.
func (w *world) activateAttacher(ctx context.Context, node string) *v1.Pod {
	others := " --selector=" + v1.LabelHostname + "!=" + node
	w.mustRun(ctx, "kubectl cordon"+others)
	w.mustRun(ctx, "kubectl delete pods -n "+ceph.Namespace+" --selector='app in ("+rbdControllers+","+fsControllers+")' --field-selector=spec.nodeName!="+node)
	w.eventually(ctx, func() error { return w.checkActiveAttacher(ctx, node) })
	w.mustRun(ctx, "kubectl uncordon"+others)
	w.awaitProtected(ctx)
	rig.Must(w.t, w.checkActiveAttacher(ctx, node))
	pods := w.ReadyPods(ceph.Namespace, labels.Set{"app": rbdControllers})
	i := slices.IndexFunc(pods, func(pod *v1.Pod) bool { return pod.Spec.NodeName == node })
	if i < 0 {
		w.t.Fatalf("%s has no ready pod of %s", node, rbdControllers)
	}
	return pods[i]
}

// checkActiveAttacher requires that the node has the Lease. On the host's network, a pod has its node's host name.
func (w *world) checkActiveAttacher(ctx context.Context, node string) error {
	lease, err := w.Client.CoordinationV1().Leases(ceph.Namespace).Get(ctx, rbdAttacherLease, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if holder := ptr.Deref(lease.Spec.HolderIdentity, ""); holder != node {
		return fmt.Errorf("the active csi-attacher of RBD is on %q, not on %s", holder, node)
	}
	return nil
}

// checkReplaced requires that the attacher's pod is gone, and that the move has not waited for Kubernetes to evict it.
func (w *world) checkReplaced(attacher *v1.Pod, f *failure) {
	isEviction := func(c v1.PodCondition) bool { return c.Reason == "DeletionByTaintManager" }
	if at, evicted := w.Observer.First(f.began, func(c rig.Change) bool {
		pod, ok := c.New.(*v1.Pod)
		return ok && pod.UID == attacher.UID && slices.ContainsFunc(pod.Status.Conditions, isEviction)
	}); evicted {
		w.t.Errorf("%s stayed until Kubernetes evicted it, %.0f s after the fault", attacher.Name, at.Sub(f.began).Seconds())
	}
	if w.Pod(attacher.Namespace, attacher.Name) != nil {
		w.t.Errorf("%s is still on the fenced node", attacher.Name)
	}
}

// firstBlock returns when Ceph first blocked a range after the instant.
func (w *world) firstBlock(ctx context.Context, after time.Time) time.Time {
	lists, err := w.ceph.Blocklists(ctx)
	rig.Must(w.t, err)
	i := slices.IndexFunc(lists, func(list ceph.Blocklist) bool { return list.Since.After(after) && len(list.Ranges) > 0 })
	if i < 0 {
		w.t.Fatal("Ceph has blocked no range since the fault")
	}
	return lists[i].Since
}
