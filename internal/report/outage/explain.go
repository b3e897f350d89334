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
	status.Detecting: move.Unconfirmed, status.Waiting: move.InProgress,
}

const (
	// blockedAfter is how long after a failure its fence is late. That leaves time for a scrape within two minutes.
	blockedAfter = 90 * time.Second
	// excusedFor is the time that a fence gets after a delay.
	excusedFor = 30 * time.Second
)

// promptWaits take seconds if all is well. They share one deadline, which neither a new step nor a new leader resets.
var promptWaits = []move.Reason{move.Unconfirmed, move.CachesNotSynced, move.InProgress, move.PowerOff, move.DetachPending, move.HoldOff, move.StormSuspected, move.StepHolding, move.StepFencing}

// activity is what the controllers report about one node.
type activity struct {
	moves  []move.Progress
	fences []status.Wait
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
	moves := groupBy(slices.Concat(t.cfg.Operations(), t.cfg.Failover.Troubles().Pending()), func(m move.Progress) string { return m.Node })
	fences, subjectOf := groupBy(t.cfg.FenceWaits(), func(w status.Wait) string { return w.Node }), t.Subjects()
	for name, o := range found {
		// A volume that fails everywhere has a move without a node.
		outages = append(outages, t.explain(&o, subjectOf(o.node), activity{slices.Concat(moves[o.node], moves[""]), fences[o.node]}))
		found[name] = o
	}
	return outages
}

func (t *Tracker) explain(o *outage, subject move.Subject, a activity) status.Outage {
	out := status.Outage{Namespace: o.pod.Namespace, Name: o.pod.Name, Claims: claimNames(o.pod), Node: o.node, Failure: o.kind, Since: o.since}
	out.Step, out.Message = t.stepOf(o)
	why := move.Finding{Reason: stepWaits[out.Step]}
	m, found := t.moveOf(o, a.moves)
	switch {
	case !o.gone && move.IsForced(o.pod) && len(o.pod.Finalizers) > 0: // its move has nothing left to do
		why.Reason = move.Finalizers
	case !found, out.Step == status.Starting:
	case m.Step == status.Observed:
		out.Step, why.Reason = m.Step, move.OnlyObserving
	case m.Why.Reason != "":
		out.Step, why, out.Message = m.Step, m.Why, m.Why.Explanation()
	default:
		out.Step, why.Reason, out.LastError = m.Step, stepWaits[m.Step], m.Message
	}
	for _, w := range a.fences {
		if why.Reason == move.PowerOff && w.Reason == string(move.PowerOffDelayed) {
			why, out.Message = move.Finding{Reason: move.PowerOffDelayed, Until: w.Deadline}, w.Message
		}
	}
	reason := why.Reason
	out.Reason = string(reason)
	if reason.AwaitsFence() {
		for _, w := range a.fences {
			out.LastError = cmp.Or(out.LastError, w.LastError)
		}
	}
	now := t.cfg.Clock.Now()
	o.wait = Complete(nextWait(o, out, why.Until, now), subject)
	refused := reason.Row().Effect != move.Delays || reason == move.BreakerOpen
	if !slices.Contains(promptWaits, reason) {
		o.excusedAt = now
	}
	late := now.Sub(o.since) >= blockedAfter && now.Sub(o.excusedAt) >= excusedFor
	out.Blocked = refused || late || out.LastError != "" || IsOverdue(o.wait, now)
	subject.Blocked = out.Blocked
	out.Remedy, out.Command = why.WayOut(subject)
	return out
}

// nextWait continues the outage's wait while its reason stays the same. until is zero if its end is not known.
func nextWait(o *outage, out status.Outage, until, now time.Time) status.Wait {
	w := status.Wait{Node: o.node, Reason: out.Reason, Message: "pod " + move.PodName(o.pod) + " is down: " + out.Message, LastError: out.LastError, Since: now}
	if o.wait.Reason == w.Reason {
		w.Since = o.wait.Since
	}
	// A wait with a known end is late only if it outlasts that end.
	var end time.Time
	deadline := move.Reason(w.Reason).Deadline()
	if deadline.Then != "" {
		end = until
	}
	if out.Step == status.Evicting && o.pod.DeletionTimestamp != nil {
		end = o.pod.DeletionTimestamp.Time
	}
	if !end.IsZero() {
		w.Deadline = end.Add(deadline.After)
	}
	return w
}

// Complete fills a wait's missing deadline and remedy from the table of reasons. It always words a remedy that
// depends on the node, of which the waiting controller knows too little.
func Complete(w status.Wait, subject move.Subject) status.Wait {
	reason := move.Reason(w.Reason)
	if w.Deadline.IsZero() && !w.Since.IsZero() {
		w.Deadline = w.Since.Add(reason.Deadline().After)
	}
	if w.Remedy == "" || reason.MayDeclareOff() {
		w.Remedy = reason.Remedy(subject)
	}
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
func (t *Tracker) moveOf(o *outage, moves []move.Progress) (best move.Progress, found bool) {
	for _, m := range moves {
		if !slices.Contains(m.Pods, move.PodName(o.pod)) && !t.uses(o.pod, m.Volumes...) {
			continue
		}
		if m.Why.Reason != "" || m.Message != "" {
			return m, true
		}
		best, found = m, true
	}
	return best, found
}

func (t *Tracker) uses(pod *v1.Pod, pvs ...string) bool {
	return slices.ContainsFunc(t.reader.ClaimsOf(pod), func(c *v1.PersistentVolumeClaim) bool { return slices.Contains(pvs, c.Spec.VolumeName) })
}
