package hacontroller

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// step is what an operation does next.
type step string

const (
	stepDone        step = "done"        // the attachments are gone
	stepWait        step = "wait"        // nothing to do until a change, or for wait
	stepRefuse      step = "refuse"      // the move is blocked
	stepHold        step = "hold"        // keep new pods off the node
	stepEvict       step = "evict"       // evict the pods that are due
	stepPause       step = "pause"       // end this round of evictions without a record
	stepDrained     step = "drained"     // the pods have stopped normally
	stepRecord      step = "record"      // write the plan
	stepFence       step = "fence"       // revoke access; on a Ready node also evict
	stepPods        step = "pods"        // force-delete the pods
	stepAttachments step = "attachments" // delete the attachments
)

// view is the input of decide: the live state and the times of earlier attempts.
type view struct {
	now time.Time
	// nodeReady is false if the Node does not exist.
	nodeReady bool
	// held is true if the hold covers the operation's volumes. After the record it must list them as
	// fenced.
	held     bool
	canFence bool

	pods []podView
	// attachments counts the planned attachments that exist, and deleting those with a deletion timestamp.
	attachments, deleting int
	// leftover is true if the plan has no pods: they were deleted, but the volume is still attached.
	leftover bool
	// missing is true if a planned attachment was not found and there is no record yet.
	missing bool
	// recorded and fenced count the attachments with the record, and those whose
	// fence was acknowledged or is excused.
	recorded, fenced int
	// nextFence is the earliest retry of a failed fence, or when a missing answer is excused.
	nextFence time.Time
	// veto is why the closure must not be touched, before the record.
	veto Reason

	evictingSince time.Time
	notBefore     time.Time
	evictDeadline time.Duration
	overridePDB   bool
}

// podView is one pod of the plan that still exists.
type podView struct {
	uid types.UID
	// terminating: it has a deletion timestamp; forced: without grace, so that
	// only finalizers keep it.
	terminating, forced bool
	// evicting: its eviction is under way.
	evicting bool
	// refusal is why its last eviction was not accepted, and next when to try
	// again.
	refusal Reason
	next    time.Time
}

// due reports whether the pod should be evicted now.
func (p podView) due(now time.Time) bool {
	return !p.terminating && !p.evicting && !now.Before(p.next)
}

// decision is the next step, the reason for a refusal, and when to requeue (0: after the reconcile
// interval).
type decision struct {
	step   step
	reason Reason
	wait   time.Duration
}

// decide returns the next step of an operation. It is pure. Until the record is written, the
// operation can still be abandoned.
func decide(v view) decision {
	switch {
	case v.recorded > 0:
		return decideRecorded(v)
	case v.attachments == 0:
		return decision{step: stepDone}
	case v.held && v.nodeReady && len(v.pods) == 0 && (!v.leftover || !v.canFence):
		return decision{step: stepDrained}
	case v.missing:
		return decision{step: stepRefuse, reason: ReasonAttachmentUnknown, wait: time.Second}
	case v.now.Before(v.notBefore):
		return decision{step: stepWait, wait: v.notBefore.Sub(v.now)}
	case v.veto != "":
		return decision{step: stepRefuse, reason: v.veto}
	case !v.nodeReady && !v.canFence:
		return decision{step: stepRefuse, reason: ReasonNoFence}
	case !v.held:
		return decision{step: stepHold}
	case !v.nodeReady, v.leftover:
		return decision{step: stepRecord}
	case v.evictingSince.IsZero():
		return decision{step: stepEvict}
	}
	if deadline := v.evictingSince.Add(v.evictDeadline); v.now.Before(deadline) {
		return decideEvicting(v, deadline)
	}
	return decideOverdue(v)
}

// decideEvicting evicts the pods that are due, or waits for the next retry or the deadline.
func decideEvicting(v view, deadline time.Time) decision {
	next := deadline
	for _, p := range v.pods {
		switch {
		case p.due(v.now):
			return decision{step: stepEvict}
		case !p.terminating && !p.evicting && p.next.Before(next):
			next = p.next
		}
	}
	return decision{step: stepWait, wait: next.Sub(v.now)}
}

// decideOverdue handles pods that are still on a Ready node at the eviction deadline.
func decideOverdue(v view) decision {
	refusal := ReasonNotStopped
	for _, p := range v.pods {
		if !p.terminating {
			refusal = cmp.Or(p.refusal, ReasonEvictionFailed)
			break
		}
	}
	switch {
	case refusal == ReasonNotStopped && v.canFence,
		refusal == ReasonDisruptionBudget && v.canFence && v.overridePDB,
		refusal == ReasonSeveralBudgets && v.canFence && v.overridePDB:
		return decision{step: stepRecord}
	default:
		return decision{step: stepPause, reason: refusal}
	}
}

// decideRecorded handles an operation that has a record and must run to completion.
func decideRecorded(v view) decision {
	switch {
	case v.attachments == 0:
		return decision{step: stepDone}
	case v.recorded < v.attachments:
		return decision{step: stepRecord}
	case !v.canFence:
		return decision{step: stepRefuse, reason: ReasonNoFence}
	case !v.held:
		return decision{step: stepHold}
	case v.fenced < v.attachments:
		return decision{step: stepFence, wait: fenceWait(v)}
	}
	for _, p := range v.pods {
		if !p.forced {
			return decision{step: stepPods}
		}
	}
	switch {
	case len(v.pods) > 0:
		return decision{step: stepRefuse, reason: ReasonFinalizers}
	case v.deleting < v.attachments:
		return decision{step: stepAttachments}
	default:
		return decision{step: stepWait}
	}
}

// fenceWait is the time until the next retry of a fence or, on a Ready node, of an eviction.
func fenceWait(v view) time.Duration {
	next := v.nextFence
	if v.nodeReady {
		for _, p := range v.pods {
			if !p.terminating && !p.evicting && !p.next.IsZero() && (next.IsZero() || p.next.Before(next)) {
				next = p.next
			}
		}
	}
	if next.IsZero() {
		return 0
	}
	return max(next.Sub(v.now), time.Millisecond)
}

// view collects the input of decide for op.
func (hac *HAController) view(op *operation, l *live) view {
	op.progress.mu.Lock()
	defer op.progress.mu.Unlock()
	v := view{
		now:           hac.clock.Now(),
		nodeReady:     l.ready(),
		canFence:      hac.canFence(op, l),
		attachments:   len(op.vas),
		leftover:      len(op.planned) == 0,
		missing:       op.record == nil && op.incomplete,
		evictingSince: op.progress.evictingSince,
		notBefore:     op.progress.notBefore,
		evictDeadline: hac.evictDeadline,
		overridePDB:   hac.overridePDB,
	}
	// A Node that does not exist cannot be held, and nothing is scheduled there.
	v.held = l.node == nil || l.hold.covers(op.pvs, op.record != nil)
	off := hac.offTaint(l.node) != ""
	for _, va := range op.vas {
		if va.DeletionTimestamp != nil {
			v.deleting++
		}
		if volume.Fenced(va) {
			v.recorded++
		}
		f := op.progress.fences[va.UID]
		if f == nil {
			f = &fencing{}
		}
		if f.acked && !f.running || off && f.excused(v.now) {
			v.fenced++
			continue
		}
		if !f.running {
			v.nextFence = earlier(v.nextFence, f.next)
		}
		if off {
			v.nextFence = earlier(v.nextFence, f.excuseAt)
		}
	}
	for _, pod := range op.pods {
		a := op.progress.evictions[pod.UID]
		v.pods = append(v.pods, podView{
			uid: pod.UID, terminating: pod.DeletionTimestamp != nil, forced: forced(pod),
			evicting: a.running, refusal: a.reason, next: a.next,
		})
	}
	if op.record == nil {
		_, v.veto = hac.veto(op, v.nodeReady)
	}
	return v
}

// veto finds a pod that blocks the closure. It checks the live pods, because the Targeter decided from
// caches.
func (hac *HAController) veto(op *operation, ready bool) (*v1.Pod, Reason) {
	for _, pod := range op.pods {
		switch {
		case !hac.selector.selects(pod):
			return pod, ReasonNotSelected
		case !hac.volumesOf(pod).HasAny(op.pvs...):
			return pod, ReasonNotUsingVolume
		case hac.strict && outOfScope(pod) != "":
			return pod, outOfScope(pod)
		}
	}
	for _, pod := range op.unplanned {
		if ready && pod.DeletionTimestamp != nil {
			continue // its kubelet is stopping it
		}
		return pod, ReasonClosureChanged
	}
	return nil, ""
}

// outOfScope is why the strict scope must not touch pod, or "".
func outOfScope(pod *v1.Pod) Reason {
	owner := metav1.GetControllerOf(pod)
	switch {
	case kube.IsMirror(pod):
		return ReasonMirrorPod
	case owner == nil && pod.Annotations[volume.AnnotationAllowOwnerless] != "true":
		return ReasonOwnerless
	case owner != nil && owner.Kind == "DaemonSet":
		return ReasonDaemonSet
	}
	return ""
}

// forced reports whether only finalizers keep the pod: it is already deleted
// without grace.
func forced(pod *v1.Pod) bool {
	return pod.DeletionTimestamp != nil && pod.DeletionGracePeriodSeconds != nil && *pod.DeletionGracePeriodSeconds == 0
}

// canFence reports whether the node can be kept from writing. A network fence is not used on a Ready
// node, unless op already has a record.
func (hac *HAController) canFence(op *operation, l *live) bool {
	return hac.offTaint(l.node) != "" || hac.fencer != nil && (!hac.cutsOffNodes || !l.ready() || op.record != nil)
}

// offTaint returns the taint by which the node is known to be off, and so cannot write, or "".
func (hac *HAController) offTaint(node *v1.Node) string {
	if node == nil {
		return ""
	}
	return kube.PoweredOff(node, hac.trustShutdown)
}

// podSelector applies list options on the client. The informer is not filtered, because a volume must
// not be detached from an unselected pod.
type podSelector struct {
	labels labels.Selector
	fields fields.Selector
}

func newPodSelector(opts metav1.ListOptions) (podSelector, error) {
	byLabel, err := labels.Parse(opts.LabelSelector)
	if err != nil {
		return podSelector{}, fmt.Errorf("hacontroller: reading the pods' label selector: %w", err)
	}
	byField, err := fields.ParseSelector(opts.FieldSelector)
	if err != nil {
		return podSelector{}, fmt.Errorf("hacontroller: reading the pods' field selector: %w", err)
	}
	known := podFields(&v1.Pod{})
	for _, r := range byField.Requirements() {
		if !known.Has(r.Field) {
			return podSelector{}, fmt.Errorf("hacontroller: pods have no selectable field %q", r.Field)
		}
	}
	return podSelector{labels: byLabel, fields: byField}, nil
}

func (s podSelector) selects(pod *v1.Pod) bool {
	return s.labels.Matches(labels.Set(pod.Labels)) && s.fields.Matches(podFields(pod))
}

// podFields are the fields that the API server selects pods by.
func podFields(pod *v1.Pod) fields.Set {
	return fields.Set{
		"metadata.name":            pod.Name,
		"metadata.namespace":       pod.Namespace,
		"spec.nodeName":            pod.Spec.NodeName,
		"spec.restartPolicy":       string(pod.Spec.RestartPolicy),
		"spec.schedulerName":       pod.Spec.SchedulerName,
		"spec.serviceAccountName":  pod.Spec.ServiceAccountName,
		"spec.hostNetwork":         strconv.FormatBool(pod.Spec.HostNetwork),
		"status.phase":             string(pod.Status.Phase),
		"status.podIP":             pod.Status.PodIP,
		"status.nominatedNodeName": pod.Status.NominatedNodeName,
	}
}
