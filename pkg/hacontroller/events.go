package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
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
	// EndedEventReason: the pod was not gone by the eviction deadline; eviction is retried later.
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

// Reason identifies why a move is blocked. It is a label of the refusals metric.
type Reason string

// The refusals.
const (
	ReasonMirrorPod          Reason = "MirrorPod"
	ReasonDaemonSet          Reason = "DaemonSet"
	ReasonOwnerless          Reason = "Ownerless"
	ReasonNotSelected        Reason = "PodNotSelected"
	ReasonNotUsingVolume     Reason = "NotUsingVolume"
	ReasonReplaced           Reason = "PodReplaced"
	ReasonClosureChanged     Reason = "ClosureChanged"
	ReasonSeveralAttachments Reason = "SeveralAttachments"
	ReasonNoFence            Reason = "NoFence"
	ReasonFinalizers         Reason = "PodFinalizers"
	ReasonDisruptionBudget   Reason = "DisruptionBudget"
	ReasonSeveralBudgets     Reason = "SeveralDisruptionBudgets"
	ReasonThrottled          Reason = "Throttled"
	ReasonEvictionForbidden  Reason = "EvictionForbidden"
	ReasonEvictionFailed     Reason = "EvictionFailed"
	ReasonNotStopped         Reason = "NotStopped"
	ReasonUnreadableHold     Reason = "UnreadableHold"
	ReasonUnreadableRecord   Reason = "UnreadableRecord"
	ReasonAttachmentUnknown  Reason = "AttachmentUnknown"
	ReasonHoldLost           Reason = "HoldLost"
	ReasonUnfenceWaits       Reason = "UnfenceWaits"
	ReasonStillAttached      Reason = "StillAttached"
	ReasonUnfenceFailed      Reason = "UnfenceFailed"
)

// sentences explain each refusal, and what the user can do.
var sentences = map[Reason]string{
	ReasonMirrorPod:          "it is a static pod, which only its node can stop",
	ReasonDaemonSet:          "a pod of a DaemonSet would come back on the same node",
	ReasonOwnerless:          "no controller would recreate it; annotate it ha-sidecar.io/allow-ownerless=true to move it anyway",
	ReasonNotSelected:        "the pod selector does not select it, and its volume must not be detached while it runs",
	ReasonNotUsingVolume:     "it does not use a volume that is to be moved",
	ReasonReplaced:           "it replaced the pod whose volume failed, and is moved only if the failure is reported again",
	ReasonClosureChanged:     "it uses the volume on this node and was not known when the move was decided; waiting for a new decision",
	ReasonSeveralAttachments: "the volume is attached to several nodes, and the signal does not say which one fails",
	ReasonNoFence:            "nothing can cut the node off from the volume; declare a fence with --fence, or have the node powered off and tainted out-of-service",
	ReasonFinalizers:         "its finalizers block its deletion",
	ReasonDisruptionBudget:   "a disruption budget does not allow its eviction; set --override-pdb to move it anyway",
	ReasonSeveralBudgets:     "more than one disruption budget selects it, which eviction does not support",
	ReasonThrottled:          "the API server throttles evictions",
	ReasonEvictionForbidden:  "its eviction is forbidden",
	ReasonEvictionFailed:     "its eviction failed",
	ReasonNotStopped:         "it was evicted and did not stop in time",
	ReasonUnreadableHold:     "the annotation that holds the node cannot be read; annotate the node ha-sidecar.io/unfence once it is clean",
	ReasonUnreadableRecord:   "its fence record cannot be read or belongs to another attachment; remove the annotation once you know that the node does not use the volume",
	ReasonAttachmentUnknown:  "a VolumeAttachment of the move was not found yet",
	ReasonHoldLost:           "the taint or the annotation that holds the node keeps being removed; find the controller or webhook that removes it",
	ReasonUnfenceWaits:       "volumes are still being moved off this node; the annotation ha-sidecar.io/unfence is applied when that is over",
}

// Sentence explains the reason to users.
func (r Reason) Sentence() string {
	if s, ok := sentences[r]; ok {
		return s
	}
	return string(r)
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
func (hac *HAController) refuse(ctx context.Context, obj object, reason Reason, eventReason string) {
	if !hac.shouldReport(obj, reason) {
		return
	}
	klog.FromContext(ctx).Info("Not moved", "object", klog.KObj(obj), "reason", reason, "explanation", reason.Sentence())
	format := "Not moved off a failing volume: %s"
	if reason == ReasonUnfenceWaits {
		format = "The hold is not released yet: %s"
	}
	hac.event(obj, v1.EventTypeWarning, eventReason, format, reason.Sentence())
}

// fencedNote explains in an event why a deletion was safe.
func (hac *HAController) fencedNote(l *live, op *operation) string {
	op.progress.mu.Lock()
	defer op.progress.mu.Unlock()
	switch {
	case op.acknowledged():
		return "; the driver has acknowledged that the node cannot write any more"
	case hac.fencer == nil:
		return "; the machine is off, by its taint " + hac.offTaint(l.node)
	default:
		return "; the fence is not acknowledged, but the machine is off, by its taint " + hac.offTaint(l.node)
	}
}

func podName(pod *v1.Pod) string { return fmt.Sprintf("%s/%s", pod.Namespace, pod.Name) }

// reportStep reports a failing step at attempts 1, 2, 4, 8 and so on. Conflicts are reported only if
// they persist.
func (hac *HAController) reportStep(ctx context.Context, op *operation, err error) {
	if ctx.Err() != nil || errors.Is(err, errNotLeader) {
		return
	}
	op.progress.mu.Lock()
	op.progress.failures++
	if err == nil {
		op.progress.failures = 0
	}
	n := op.progress.failures
	op.progress.mu.Unlock()
	if bits.OnesCount(uint(n)) != 1 || n < conflictsExpected && conflicts(err) {
		return
	}
	hac.metrics.failures.Inc()
	for _, obj := range op.subjects() {
		hac.event(obj, v1.EventTypeWarning, StepFailedEventReason,
			"Moving off node %s failed (attempt %d), retrying: %v", op.node, n, err)
	}
}

// refuseOperation reports why op is blocked, on the pod that vetoes it or else on all its subjects.
func (hac *HAController) refuseOperation(ctx context.Context, l *live, op *operation) error {
	subjects := op.subjects()
	if pod, veto := hac.veto(op, l.ready()); op.record == nil && veto == op.next.reason {
		subjects = []object{pod}
	}
	for _, obj := range subjects {
		hac.refuse(ctx, obj, op.next.reason, RefusedEventReason)
	}
	return nil
}

// reportDone reports the end of an operation. destinations has the next node of each PersistentVolume,
// where that is known. A leader that resumed the operation after its pods were gone cannot name them.
func (hac *HAController) reportDone(ctx context.Context, p *progress, pvs []string, destinations map[string]string) {
	p.mu.Lock()
	pods, claims := sets.List(p.podNames), sets.List(p.claims)
	p.mu.Unlock()
	nodes := sets.New[string]()
	for _, pv := range pvs {
		nodes.Insert(destinations[pv])
	}
	to := sets.List(nodes.Delete(""))
	klog.FromContext(ctx).Info("Finished failover", "pods", pods, "claims", claims, "destinations", to, "persistentVolumes", pvs, "timeline", p.timeline())
	message := fmt.Sprintf("Volumes %v are off this node, %v after the signal", pvs, hac.clock.Since(p.received).Round(time.Millisecond))
	switch {
	case len(pods) > 0:
		message += ". Moved " + formatNames("pod", pods) + " with " + formatNames("claim", claims)
	case len(to) > 0:
		message += ". They go"
	}
	if len(to) > 0 {
		message += " to " + formatNames("node", to)
	}
	hac.event(kube.NodeReference(p.node), v1.EventTypeNormal, DoneEventReason, "%s", message)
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
