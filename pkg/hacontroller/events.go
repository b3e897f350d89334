package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// Event reasons.
const (
	// PodDeleteEventReason: a pod was deleted because a volume failed.
	PodDeleteEventReason = "ForceDeleted"
	// VADeleteEventReason: a VolumeAttachment was deleted because a volume failed.
	VADeleteEventReason = "ForceDetached"
	// PodEvictEventReason: a pod was evicted because a volume failed.
	PodEvictEventReason = "FailoverEvicted"
	// RefusedEventReason: the move of a pod is blocked.
	RefusedEventReason = "FailoverRefused"
	// EndedEventReason: the pod was not gone by the eviction deadline. A denied eviction is retried.
	EndedEventReason = "FailoverEnded"
	// FenceFailedEventReason: the storage did not acknowledge a fence yet.
	FenceFailedEventReason = "FenceFailed"
	// StepFailedEventReason: a request to the API server failed and is retried.
	StepFailedEventReason = "FailoverStepFailed"
	// WaitsEventReason: a pod waits for a volume that is still being detached from a
	// failing node.
	WaitsEventReason = "WaitsForFailover"
	// DoneEventReason, on the Node: the volumes are off it.
	DoneEventReason = "FailoverDone"
	// StillReportedEventReason, on the Node: a volume is detached, but the Node's status still lists it.
	StillReportedEventReason = "FailoverStillReported"
	// HeldEventReason and UnheldEventReason, on the Node: its hold was set or released.
	HeldEventReason   = "FailoverHold"
	UnheldEventReason = "FailoverHoldReleased"
	// HoldOpenedEventReason, on the Node: its hold has no taint, so that a pod can start that no other node can run.
	HoldOpenedEventReason = "FailoverHoldOpened"
	// UnfenceEventReason, on the Node: its unfence annotation was applied.
	UnfenceEventReason = "UnfenceAccepted"
	// UnfenceFailedEventReason, on the Node: restoring its access to the storage failed.
	UnfenceFailedEventReason = "UnfenceFailed"
	// UnfenceWaitsEventReason, on the Node: the annotation is applied later.
	UnfenceWaitsEventReason = "UnfenceDelayed"
	// UnfenceOutdatedEventReason, on the Node: the annotation was removed because it predates the hold.
	UnfenceOutdatedEventReason = "UnfenceOutdated"
	// UnfenceRefusedEventReason, on the Node: the annotation was removed because it is blank or means no.
	UnfenceRefusedEventReason = "UnfenceRefused"

	// DisruptionReason is the reason of the DisruptionTarget condition.
	DisruptionReason = "DeletionByHASidecar"
)

// Reason identifies why a move is blocked. It is a label of the refusals metric. docs/reference/reasons.md explains them all.
type Reason = move.Reason

// The reasons that this controller gives.
const (
	ReasonMirrorPod         = move.Mirror
	ReasonDaemonSet         = move.DaemonSet
	ReasonOwnerless         = move.Ownerless
	ReasonNotSelected       = move.PodNotSelected
	ReasonClosureChanged    = move.ClosureChanged
	ReasonNoFence           = move.NoFence
	ReasonFinalizers        = move.Finalizers
	ReasonDisruptionBudget  = move.DisruptionBudget
	ReasonEvictionWebhook   = move.EvictionWebhook
	ReasonEvictionForbidden = move.EvictionForbidden
	ReasonEvictionFailed    = move.EvictionFailed
	ReasonNotStopped        = move.CannotStop
	ReasonUnreadableRecord  = move.UnreadableRecord
	ReasonAttachmentUnknown = move.AttachmentMissing
	ReasonPeerFence         = move.PeerFence
	ReasonUnfenceFailed     = move.UnfenceFailed
	ReasonTaintRemoved      = move.TaintRemoved
	ReasonProofLost         = move.ProofLost
	ReasonNotKeptOff        = move.NotKeptOff
	ReasonUnsafeVolume      = move.UnsafeVolume
)

// The refusals whose reason alone would say too little.
var (
	notSelected = move.Finding{
		Reason: move.PodNotSelected, Remedy: "widen the pod selector",
		Detail: "the pod selector does not select the pod, and its volume must not be detached while it runs",
	}
	notUsingVolume     = move.Finding{Reason: move.PodNotSelected, Detail: "the pod does not use a volume that is to be moved"}
	podReplaced        = move.Finding{Reason: move.PodNotSelected, Detail: "the pod replaced the one whose volume failed, and is moved only if the failure is reported again"}
	severalAttachments = move.Finding{
		Reason: move.InconsistentObjects, Remedy: "name the node in the signal",
		Detail: "the volume is attached to several nodes, and the signal does not say which one fails",
	}
	unreadableHold = move.Finding{
		Reason: move.UnreadableRecord, Remedy: "annotate the node ha-sidecar.io/unfence once it has no old mounts",
		Detail: "the annotation that holds the node cannot be read",
	}
	holdLost = move.Finding{
		Reason: move.StepHolding, Remedy: "find the controller or webhook that removes it",
		Detail: "the taint or the annotation that holds the node keeps being removed",
	}
	unfenceWaits = move.Finding{
		Reason: move.HeldForMove, Remedy: "if this lasts, see the events of the node",
		Detail: "volumes are still being moved off this node, and the annotation ha-sidecar.io/unfence is applied when that is over",
	}
	nodeStatusForbidden = move.Finding{
		Reason: move.MissingPermission, Remedy: "grant it patch on nodes/status",
		Detail: "ha-sidecar may not remove fenced volumes from the Node's status.volumesInUse, so they are attached elsewhere up to a minute later",
	}
)

// explain words a finding for an event, with the settings that this kind of installation has.
func (hac *HAController) explain(why move.Finding) string {
	return why.EventMessage(move.Subject{Sidecar: !hac.drivers.IsCluster()})
}

func (hac *HAController) event(obj runtime.Object, eventtype, reason, format string, args ...any) {
	if hac.recorder != nil {
		hac.recorder.Eventf(obj, eventtype, reason, format, args...)
	}
}

// object is the subject of an event.
type object interface {
	runtime.Object
	metav1.Object
}

// shouldReport counts a new refusal, and reports whether an event is due.
func (hac *HAController) shouldReport(obj object, reason Reason) bool {
	last, _ := hac.refused.Last(obj.GetUID())
	due := hac.refused.Due(obj.GetUID(), reason, hac.clock.Now())
	if due && last != reason {
		hac.metrics.refusals.WithLabelValues(string(reason)).Inc()
	}
	return due
}

// refuse reports a refusal when its reason changes, and again before the event expires.
func (hac *HAController) refuse(ctx context.Context, obj object, why move.Finding, eventReason string) {
	if !hac.shouldReport(obj, why.Reason) {
		return
	}

	explanation := hac.explain(why)
	klog.FromContext(ctx).Info("Not moved", "object", klog.KObj(obj), "reason", why.Reason, "explanation", explanation)

	format := "Not moved off a failing volume: %s (%s)"
	if eventReason == UnfenceWaitsEventReason {
		format = "The hold is not released yet: %s (%s)"
	}
	hac.event(obj, v1.EventTypeWarning, eventReason, format, explanation, why.Reason)
}

// fencedNote explains in an event why a deletion was safe.
func (hac *HAController) fencedNote(l *live, op *operation) string {
	op.progress.mu.Lock()
	defer op.progress.mu.Unlock()
	switch {
	case op.acknowledged():
		return "; the driver has acknowledged that the node cannot write any more"
	case hac.whyOff(op, l) == "" && !op.hasAttachments():
		return "; the hold has kept its volumes off the node"
	case hac.whyOff(op, l) == "" && len(op.pods) == 0:
		return "; the fence is not acknowledged, but the node has no pod and no mount of the volume left"
	case hac.fenceScope(op) == noScope || !op.hasAttachments():
		return "; the machine is off, " + hac.whyOff(op, l)
	default:
		return "; the fence is not acknowledged, but the machine is off, " + hac.whyOff(op, l)
	}
}

// reportStep reports a failing step at attempts 1, 2, 4, 8 and so on. Conflicts are reported only if
// they persist.
func (hac *HAController) reportStep(ctx context.Context, op *operation, err error) {
	if ctx.Err() != nil || errors.Is(err, errNotLeader) {
		return
	}

	op.progress.mu.Lock()
	op.progress.shown.err = err
	op.progress.failures++
	if err == nil {
		op.progress.failures = 0
	}
	n := op.progress.failures
	op.progress.mu.Unlock()

	expected := n < conflictsExpected && conflicts(err)
	if bits.OnesCount(uint(n)) != 1 || expected {
		return
	}

	hac.metrics.failures.Inc()

	// The pods of one move can be of several namespaces, and the error may be about any of them.
	named := move.NamespacesOf(op.pods...)
	for _, obj := range op.subjects() {
		cause := err.Error()
		if named.HasOtherThan(obj.GetNamespace()) {
			cause = "the error involves another namespace, so only ha-sidecar's log has it"
		}
		hac.event(obj, v1.EventTypeWarning, StepFailedEventReason,
			"Moving off node %s failed (attempt %d), retrying: %s", op.node, n, cause)
	}
}

// refuseOperation reports why op is blocked, on the pod that vetoes it or else on all its subjects.
func (hac *HAController) refuseOperation(ctx context.Context, l *live, op *operation) error {
	subjects := op.subjects()
	why := move.Finding{Reason: op.next.reason}
	if pod, veto := hac.findVeto(op, l); op.record == nil && veto.Reason == why.Reason && pod != nil {
		subjects = []object{pod}
		why = veto
	}

	event := RefusedEventReason
	if why.Reason == ReasonNotStopped {
		event = EndedEventReason
		// A drain for this pod would evict the others of its node too.
		why.StopsFirst = slices.ContainsFunc(slices.Collect(maps.Values(l.pods)), isStoppingFirst)
	}

	for _, obj := range subjects {
		hac.refuse(ctx, obj, why, event)
	}
	return nil
}

// reportDone reports the end of an operation. destinations has the next node of each PersistentVolume,
// where that is known. A leader that resumed the operation after its pods were gone cannot name them.
func (hac *HAController) reportDone(ctx context.Context, p *progress, pvs []string, destinations map[string]string) {
	p.mu.Lock()
	pods := sets.List(p.podNames)
	claims := sets.List(p.claims)
	p.mu.Unlock()

	nodes := sets.New[string]()
	for _, pv := range pvs {
		nodes.Insert(destinations[pv])
	}
	to := sets.List(nodes.Delete(""))

	klog.FromContext(ctx).Info("Finished failover", "pods", pods, "claims", claims, "destinations", to, "persistentVolumes", pvs, "timeline", p.timeline())

	// Kubernetes stores a Node's events in the namespace default, so only the log names the pods and claims.
	message := fmt.Sprintf("Volumes %v are off this node, %v after the move was decided", pvs, hac.clock.Since(p.received).Round(time.Millisecond))
	switch left := hac.endedOn(p.node, pods); {
	case len(left) > 0 && len(to) == 0:
		message += ". The node still has " + formatCount("old pod", left) + "; kubectl ha-sidecar status shows whether a successor runs"
	case len(pods) > 0:
		message += ". Moved " + formatCount("pod", pods) + " with " + formatCount("claim", claims)
	case len(to) > 0:
		message += ". They go"
	}
	if len(to) > 0 {
		message += " to " + formatNames("node", to)
	}
	hac.event(kube.NodeReference(p.node), v1.EventTypeNormal, DoneEventReason, "%s", message)
}

// endedOn returns those of the pods that have ended, and still exist on the node.
func (hac *HAController) endedOn(node string, pods []string) (left []string) {
	for _, name := range pods {
		obj, _, _ := hac.caches.pods.GetStore().GetByKey(name) // a store does not fail
		pod, exists := obj.(*v1.Pod)
		if !exists || pod.Spec.NodeName != node {
			continue
		}
		if kube.Finished(pod) || pod.DeletionTimestamp != nil {
			left = append(left, name)
		}
	}
	return left
}

// destinations maps PersistentVolumes to the nodes, other than from, on which pods wait to start with them.
func (hac *HAController) destinations(from string) map[string]string {
	nodes := map[string]string{}
	for _, pod := range hac.caches.pendingPods("") {
		for pv := range hac.volumesOf(pod) {
			if pod.Spec.NodeName != from {
				nodes[pv] = pod.Spec.NodeName
			}
		}
	}
	return nodes
}

// formatCount says how many objects of a kind there are.
func formatCount(kind string, names []string) string {
	if len(names) == 1 {
		return "1 " + kind
	}
	return fmt.Sprintf("%d %ss", len(names), kind)
}

// formatNames lists the first few names after their kind.
func formatNames(kind string, names []string) string {
	const shown = 3
	switch {
	case len(names) == 1:
		return kind + " " + names[0]
	case len(names) > shown:
		return fmt.Sprintf("%ss %s and %d more", kind, strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return kind + "s " + strings.Join(names, ", ")
}
