//go:build integration

package e2e

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// kube-controller-manager never checks its attachments here, so each move ends only because the fenced volume
// leaves status.volumesInUse.
func TestPodsLeaveBehindAFence(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, withoutAttachmentChecks, func(cfg *rig.Config) {
		cfg.Replicas = 1
		cfg.Values = append(cfg.Values, longLeases...)
		cfg.NodeArgs = []string{"--lease-duration=4s"} // a Lease is overdue long before its node is Unknown
	})
	t.Run("Pending pods leave a dead node", w.pendingPodsLeave)
	t.Run("Piraeus59 a hostPath keeps its pod until the machine is off", w.hostPathKeepsItsPod)
	t.Run("a cordon delays neither a deleted pod nor a machine that is off", w.cordonDoesNotDelay)
	t.Run("a pod avoids a second dead node that is still Ready", w.overdueNodeIsAvoided)
	t.Run("a Ready node gives the volume up once its status may be patched", w.readyNodeGivesUpTheVolume)
}

func (w *world) pendingPodsLeave(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-1"
	initializing := w.startInitializing(ctx, t, "initializing", node)
	creating := w.startStuckDatabase(ctx, t, "creating", node, w.NodeNamed(node).Driver, "NodeStageVolume")
	reveal := w.powerOff(ctx, t, node)
	late := w.createDatabase(ctx, t, "scheduled-late", node)
	late.awaitPending(ctx, node)
	reveal()
	for _, db := range []*database{initializing, creating.database, late} {
		db.awaitEvent(ctx, "ForceDeleted", "the driver has acknowledged")
		db.awaitMoved(ctx)
	}
	w.powerOn(ctx, t, node)
}

// The refusal is reported once, however often the pod is reconciled.
func (w *world) hostPathKeepsItsPod(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-2"
	waived, kept := w.startDatabase(ctx, t, "waived", node, addHostPath), w.startDatabase(ctx, t, "kept", node, addHostPath)
	w.powerOff(ctx, t, node)()
	for _, db := range []*database{waived, kept} {
		db.awaitEvent(ctx, "FailoverRefused", "UnsafeVolume: pod default/"+db.pod.Name+" can write to volumes that cannot be fenced: host (hostPath /tmp)")
	}
	for _, value := range []string{"false", "no", "true"} {
		waived.wantUntouched(ctx)
		waived.annotatePod(ctx, volume.AnnotationAllowUnsafe, value)
	}
	waived.awaitMoved(ctx)
	if n := eventCount(w.Events(waived.pod.Name, "FailoverRefused")); n != 1 {
		t.Errorf("the refusal was reported %d times, want once", n)
	}
	kept.wantUntouched(ctx)
	w.declareOff(ctx, t, node)
	kept.awaitMoved(ctx)
	w.powerOn(ctx, t, node)
}

// The node goes down in the middle of a drain.
func (w *world) cordonDoesNotDelay(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout) // less than --maintenance-timeout
	const node = "node-3"
	drained, waiting := w.startDatabase(ctx, t, "drained", node), w.startDatabase(ctx, t, "waiting", node)
	drained.cordon(ctx, node, true)
	rig.Must(t, w.NodeNamed(node).Agent.Inject(ctx, nodectl.HangKill))
	rig.Must(t, w.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, drained.pod.Name, metav1.DeleteOptions{}))
	w.powerOff(ctx, t, node)()
	drained.awaitMoved(ctx)
	waiting.awaitEvent(ctx, "FailoverDelayed", "Maintenance")
	waiting.wantUntouched(ctx)
	w.declareOff(ctx, t, node)
	waiting.awaitMoved(ctx)
	w.powerOn(ctx, t, node)
}

// Two nodes lose power together, and Kubernetes notices the pod's second choice later.
func (w *world) overdueNodeIsAvoided(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	db := w.startDatabase(ctx, t, "rack", "node-1", func(p *v1.PodTemplateSpec) {
		terms := &p.Spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution
		second := rig.Prefer("node-2").NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution[0]
		second.Weight /= 2
		*terms = append(*terms, second)
	})
	reveal := w.powerOff(ctx, t, "node-2")
	w.powerOff(ctx, t, "node-1")()
	db.awaitEvent(ctx, "FailoverDelayed", "could be scheduled to node node-2")
	db.wantUntouched(ctx)
	reveal()
	db.awaitMoved(ctx)
	if n := len(w.deletions(db.pod.Name)); n != 1 {
		t.Errorf("%d pods were deleted, want 1", n)
	}
	w.powerOn(ctx, t, "node-1")
	w.powerOn(ctx, t, "node-2")
}

// The pod does not stop, so its node keeps the volume in use. An event names the permission that is missing.
func (w *world) readyNodeGivesUpTheVolume(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-3"
	rig.Must(t, w.Revoke(ctx, "nodes/status"))
	db, healthy := w.startDatabase(ctx, t, "stuck", node), w.startDatabase(ctx, t, "healthy", node)
	inUse := func(db *database) bool {
		return slices.Contains(w.Node(node).Status.VolumesInUse, volume.UniqueName(rig.Driver, volume.Handle(db.id())))
	}
	db.hangContainerStop(ctx)
	db.breakPath(ctx)
	db.await(ctx, "an event names the permission", func() bool { return w.HasEvent(node, "FailoverStillReported", "nodes/status") })
	if !inUse(db) || w.HasEvent(node, "FailoverDone", db.pv.Name) {
		t.Error("the move has ended without the permission, so nothing was tested")
	}
	rig.Must(t, w.Regrant(ctx))
	db.awaitMoved(ctx)
	if n := eventCount(w.Events(node, "FailoverStillReported")); n != 1 {
		t.Errorf("the missing permission was reported %d times, want once", n)
	}
	if !inUse(healthy) {
		t.Errorf("%s no longer has the healthy volume in use", node)
	}
	healthy.wantUntouched(ctx)
}
