package outage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// stepWaits names the wait of a step for which its controller gives no reason.
var stepWaits = map[status.Step]move.Reason{
	status.Holding: move.StepHolding, status.Evicting: move.StepEvicting, status.Fencing: move.StepFencing,
	status.Deleting: move.StepDeleting, status.Detaching: move.StepDetaching, status.Starting: move.StepStarting,
	status.Detecting: "Unconfirmed", status.Waiting: "InProgress",
}

const (
	// blockedAfter is how long after a failure its fence is late. That leaves time for a scrape within two minutes.
	blockedAfter = 90 * time.Second
	// excusedFor is the time that a fence gets after a delay.
	excusedFor = 30 * time.Second
)

// promptWaits take seconds if all is well. They share one deadline, which neither a new step nor a new leader resets.
var promptWaits = []move.Reason{"Unconfirmed", "CachesNotSynced", "InProgress", "PowerOff", "DetachPending", move.HoldOff, move.StormSuspected, move.StepHolding, move.StepFencing}

// activity is what the controllers report about one node.
type activity struct {
	moves          []status.Move
	delays, fences []status.Wait
}

func groupBy[T any](items []T, key func(T) string) map[string][]T {
	groups := map[string][]T{}
	for _, item := range items {
		groups[key(item)] = append(groups[key(item)], item)
	}
	return groups
}

// explainAll also updates the wait of each outage.
func (t *Tracker) explainAll(found map[string]outage) (outages []status.Outage) {
	if len(found) == 0 {
		return nil
	}
	nodeOf := func(w status.Wait) string { return w.Node }
	moves := groupBy(slices.Concat(t.cfg.Operations(), t.cfg.Failover.PendingMoves()), func(m status.Move) string { return m.Node })
	delays, fences := groupBy(t.cfg.Failover.Waits(), nodeOf), groupBy(t.cfg.FenceWaits(), nodeOf)
	subjects := map[string]move.Subject{}
	for name, o := range found {
		if _, known := subjects[o.node]; !known {
			subjects[o.node] = t.subjectOf(o.node, moves[o.node])
		}
		// A volume that fails everywhere has a move without a node.
		outages = append(outages, t.explain(&o, subjects[o.node], activity{slices.Concat(moves[o.node], moves[""]), delays[o.node], fences[o.node]}))
		found[name] = o
	}
	return outages
}

func (t *Tracker) explain(o *outage, subject move.Subject, a activity) status.Outage {
	out := status.Outage{Namespace: o.pod.Namespace, Name: o.pod.Name, Claims: claimNames(o.pod), Node: o.node, Failure: o.kind, Since: o.since}
	out.Step, out.Message = t.stepOf(o)
	reason := stepWaits[out.Step]
	m, found := t.moveOf(o, a.moves)
	switch {
	case !found, out.Step == status.Starting:
	case m.Step == status.Observed:
		out.Step, reason = m.Step, move.OnlyObserving
	case m.Reason != "":
		out.Step, reason, out.Message = m.Step, move.Reason(m.Reason), m.Message
	default:
		out.Step, reason, out.LastError = m.Step, stepWaits[m.Step], m.Message
	}
	out.Reason, out.Remedy = string(reason), reason.Row().Remedy
	out.Message = strings.TrimSuffix(out.Message, "; "+out.Remedy)
	for _, w := range a.fences {
		if reason == "PowerOff" && w.Reason == "PowerOffDelayed" {
			reason, out.Reason, out.Message = move.Reason(w.Reason), w.Reason, w.Message
			a.delays = []status.Wait{w}
		}
	}
	if reason.AwaitsFence() {
		for _, w := range a.fences {
			out.LastError = cmp.Or(out.LastError, w.LastError)
		}
	}
	now := t.cfg.Clock.Now()
	o.wait = nextWait(o, out, a.delays, now)
	refused := reason.Row().Effect != move.Delays || reason == move.BreakerOpen
	if !slices.Contains(promptWaits, reason) {
		o.excusedAt = now
	}
	late := now.Sub(o.since) >= blockedAfter && now.Sub(o.excusedAt) >= excusedFor
	out.Blocked = refused || late || out.LastError != "" || IsOverdue(o.wait, now)
	subject.Blocked = out.Blocked
	out.Remedy, out.Command = reason.WayOut(subject)
	out.Message = move.NameNode(subject.Amend(out.Message), o.node)
	return out
}

// nextWait continues the outage's wait while its reason stays the same.
func nextWait(o *outage, out status.Outage, delays []status.Wait, now time.Time) status.Wait {
	w := status.Wait{Node: o.node, Reason: out.Reason, Message: "pod " + move.PodName(o.pod) + " is down: " + out.Message, LastError: out.LastError, Since: now}
	if o.wait.Reason == w.Reason {
		w.Since = o.wait.Since
	}
	// A wait with a known end is late only if it outlasts that end.
	var end time.Time
	deadline := move.Reason(w.Reason).Deadline()
	for _, delay := range delays {
		if deadline.Then != "" && delay.Reason == w.Reason && delay.Deadline.After(end) {
			end = delay.Deadline
		}
	}
	if out.Step == status.Evicting && o.pod.DeletionTimestamp != nil {
		end = o.pod.DeletionTimestamp.Time
	}
	if !end.IsZero() {
		w.Deadline = end.Add(deadline.After)
	}
	return Complete(w)
}

// Complete fills a wait's missing deadline and remedy from the table of reasons.
func Complete(w status.Wait) status.Wait {
	reason := move.Reason(w.Reason)
	if w.Deadline.IsZero() && !w.Since.IsZero() {
		w.Deadline = w.Since.Add(reason.Deadline().After)
	}
	w.Remedy = cmp.Or(w.Remedy, reason.Row().Remedy)
	return w
}

// IsOverdue reports whether a wait has outlasted its deadline.
func IsOverdue(w status.Wait, now time.Time) bool {
	return !w.Deadline.IsZero() && now.After(w.Deadline)
}

// stepOf returns the step that the objects alone show.
func (t *Tracker) stepOf(o *outage) (step status.Step, message string) {
	switch {
	case o.gone:
		return status.Starting, "the pod is gone, and its " + ownerOf(o.pod).Kind + " has created no successor"
	case !isActive(o.pod) && len(o.pod.Finalizers) > 0:
		return status.Deleting, "the old pod has no successor, and is kept by its finalizers " + strings.Join(o.pod.Finalizers, ", ")
	case !isActive(o.pod):
		return status.Deleting, "the old pod is still there, and has no successor"
	case o.stayed:
		return status.Starting, "the failure on node " + o.node + " has ended, but the pod is not Ready again yet"
	case !o.isSuccessor:
		return status.Detecting, o.detail
	case o.pod.Spec.NodeName == "":
		return status.Starting, move.Join(": ", "the successor has no node yet", conditionOf(o.pod, v1.PodScheduled).Message)
	}
	if o.pod.Spec.NodeName != o.node && !move.HasStarted(o.pod) {
		for _, va := range t.attachmentsOn(o.node) {
			if t.uses(o.pod, ptr.Deref(va.Spec.Source.PersistentVolumeName, "")) {
				return status.Detaching, fmt.Sprintf("the successor waits for VolumeAttachment %s to leave node %s", va.Name, o.node)
			}
		}
	}
	return status.Starting, "the successor on node " + o.pod.Spec.NodeName + " is not Ready yet"
}

// moveOf returns the move of the pod's volumes, and prefers one that says what it waits for.
func (t *Tracker) moveOf(o *outage, moves []status.Move) (best status.Move, found bool) {
	for _, m := range moves {
		if !slices.Contains(m.Pods, move.PodName(o.pod)) && !t.uses(o.pod, m.Volumes...) {
			continue
		}
		if m.Message != "" {
			return m, true
		}
		best, found = m, true
	}
	return best, found
}

func (t *Tracker) uses(pod *v1.Pod, pvs ...string) bool {
	return slices.ContainsFunc(t.reader().ClaimsOf(pod), func(c *v1.PersistentVolumeClaim) bool { return slices.Contains(pvs, c.Spec.VolumeName) })
}
