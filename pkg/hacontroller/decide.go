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
	stepRefuse      step = "refuse"      // something stands in the way
	stepHold        step = "hold"        // keep new pods off the node
	stepEvict       step = "evict"       // evict the pods that are due
	stepEnd         step = "end"         // end this round of asking, without a record
	stepDrained     step = "drained"     // the pods are gone in the ordinary way
	stepRecord      step = "record"      // write the plan
	stepFence       step = "fence"       // revoke access, and ask where there is a kubelet
	stepPods        step = "pods"        // force-delete the pods
	stepAttachments step = "attachments" // delete the attachments
)

// view is all that a decision depends on: what was read live and when things
// were tried.
type view struct {
	now time.Time
	// nodeReady is the Node as read live; one that does not exist is not Ready.
	nodeReady bool
	// held is true when taint and annotation cover the operation's volumes; once
	// recorded, as fenced ones.
	held bool
	// canFence is whether there is a Fencer at all.
	canFence bool

	pods []podView
	// attachments is how many of the plan exist, and deleting how many of those
	// carry a deletion timestamp.
	attachments, deleting int
	// leftover is true when no pod is in the plan: its user was deleted, and the volume
	// stays attached.
	leftover bool
	// missing is true before the record when an attachment of the plan is not
	// known here.
	missing bool
	// recorded and fenced count the attachments with the record, and those whose
	// fence was acknowledged.
	recorded, fenced int
	// nextFence is the earliest next try of a fence that failed.
	nextFence time.Time
	// veto is why the closure must not be touched, before the record.
	veto Reason

	askedSince    time.Time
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
	// asking: its eviction is under way.
	asking bool
	// refusal is why its last eviction was not accepted, and next when to try
	// again.
	refusal Reason
	next    time.Time
}

// due reports whether the pod should be asked now.
func (p podView) due(now time.Time) bool {
	return !p.terminating && !p.asking && !now.Before(p.next)
}

// decision is the next step, with the reason of a refusal and the longest time
// until the next look; 0 leaves that to the reconcile interval.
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
	case v.askedSince.IsZero():
		return decision{step: stepEvict}
	}
	if deadline := v.askedSince.Add(v.evictDeadline); v.now.Before(deadline) {
		return askUntil(v, deadline)
	}
	return decideOverdue(v)
}

// askUntil asks the pods that are due, or waits for those that were asked.
func askUntil(v view, deadline time.Time) decision {
	next := deadline
	for _, p := range v.pods {
		switch {
		case p.due(v.now):
			return decision{step: stepEvict}
		case !p.terminating && !p.asking && p.next.Before(next):
			next = p.next
		}
	}
	return decision{step: stepWait, wait: next.Sub(v.now)}
}

// decideOverdue is the choice at the deadline, on a Ready node.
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
		return decision{step: stepEnd, reason: refusal}
	}
}

// decideRecorded is the part without a way back.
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

// fenceWait is when a fence, or on a Ready node an eviction, is tried again.
func fenceWait(v view) time.Duration {
	next := v.nextFence
	if v.nodeReady {
		for _, p := range v.pods {
			if !p.terminating && !p.asking && !p.next.IsZero() && (next.IsZero() || p.next.Before(next)) {
				next = p.next
			}
		}
	}
	if next.IsZero() {
		return 0
	}
	return max(next.Sub(v.now), time.Millisecond)
}

// view is what the decision about op depends on.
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
		askedSince:    op.progress.askedSince,
		notBefore:     op.progress.notBefore,
		evictDeadline: hac.evictDeadline,
		overridePDB:   hac.overridePDB,
	}
	// A Node that does not exist cannot be held, and nothing is scheduled there.
	v.held = l.node == nil || l.hold.covers(op.pvs, op.record != nil)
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
		if f.acked {
			v.fenced++
		} else if !f.running && (v.nextFence.IsZero() || f.next.Before(v.nextFence)) {
			v.nextFence = f.next
		}
	}
	for _, pod := range op.pods {
		a := op.progress.asks[pod.UID]
		v.pods = append(v.pods, podView{
			uid: pod.UID, terminating: pod.DeletionTimestamp != nil, forced: forced(pod),
			asking: a.running, refusal: a.reason, next: a.next,
		})
	}
	if op.record == nil {
		_, v.veto = hac.veto(op, v.nodeReady)
	}
	return v
}

// veto finds what forbids the closure, from the live pods: the Targeter has
// decided from caches.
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

// canFence reports whether something can keep the node from writing. A fence that cuts off
// whole nodes is none for one that is Ready, unless op has a record: from there on there is
// no way back.
func (hac *HAController) canFence(op *operation, l *live) bool {
	return poweredOff(l.node) || hac.fencer != nil && (!hac.cutsOffNodes || !l.ready() || op.record != nil)
}

// poweredOff reports whether nothing can write on the node, which was read live.
func poweredOff(node *v1.Node) bool { return node != nil && kube.PoweredOff(node) != "" }

// podSelector evaluates list options on pods already in hand. The informer is
// not restricted by them: the pods that are not selected decide as well, since
// no volume may be detached under one of them.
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
