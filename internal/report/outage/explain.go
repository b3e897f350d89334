package outage

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// detachesWithin is how long a detach may take before the attacher is named as the cause.
const detachesWithin = 15 * time.Second

// stepWaits names the wait of a step for which its controller gives no reason.
var stepWaits = map[status.Step]move.Reason{
	status.Holding: move.StepHolding, status.Evicting: move.StepEvicting, status.Fencing: move.StepFencing,
	status.Deleting: move.StepDeleting, status.Detaching: move.StepDetaching, status.Starting: move.StepStarting,
	status.Detecting: move.Unconfirmed, status.Waiting: move.InProgress,
}

// explanation is what a pod that is down waits for.
type explanation struct {
	step      status.Step
	why       move.Finding
	lastError string
	// since is when the wait began, if the objects show that. fencedAt is when a storage fence began.
	since, fencedAt time.Time
	// uncertain is true if the wait may or may not end by itself, as after an error that a slow platform has too.
	uncertain bool
	// ofWorkload is true if a mistake in the pod's own spec can cause the wait.
	ofWorkload bool
	move.Outlook
	// cause is what lies behind why, if that is known. It is shown in its place, and does not change the deadline.
	cause      move.Finding
	causeError string
	// final is true if a move has nothing to add.
	final bool
}

func (e explanation) because(reason move.Reason, detail string) explanation {
	e.why = move.Finding{Reason: reason, Detail: detail}
	return e
}

// activity is what the controllers report about one node.
type activity struct {
	moves  []move.Progress
	fences []status.Wait
	// switchesOff is true once the escalation has reached the machine fence, after which Kubernetes deletes all the node's pods.
	switchesOff bool
	// reboots is true while a node that has announced a shutdown has time to boot.
	reboots bool
}

func groupBy[T any](items []T, key func(T) string) map[string][]T {
	groups := map[string][]T{}
	for _, item := range items {
		groups[key(item)] = append(groups[key(item)], item)
	}
	return groups
}

// explainAll returns the outages as status shows them. It also updates the wait of each one in found.
func (t *Tracker) explainAll(found map[string]outage) (outages []status.Outage) {
	if len(found) == 0 {
		return nil
	}
	troubles, evidence := t.cfg.Failover.Troubles(), t.cfg.Health.Evidence()
	moves := groupBy(slices.Concat(t.cfg.Operations(), troubles.Pending()), func(m move.Progress) string { return m.Node })
	fences, subjectOf := groupBy(t.cfg.FenceWaits(), func(w status.Wait) string { return w.Node }), t.Subjects()
	for name, o := range found {
		// A volume that fails everywhere has a move without a node.
		e := t.explain(&o, activity{slices.Concat(moves[o.node], moves[""]), fences[o.node], troubles.ByNode[o.node].Machine != 0, evidence.IsRebooting(o.node)})
		outages = append(outages, o.describe(e, subjectOf(o.node), t.cfg.Clock.Now()))
		found[name] = o
	}
	return outages
}

// explain adds what the controllers report to what the objects show.
func (t *Tracker) explain(o *outage, a activity) explanation {
	e := t.explainByObjects(o)
	switch m, found := t.moveOf(o, a.moves); {
	case !found, e.final, e.step == status.Starting:
	case m.Why.Reason == move.Unconfirmed && e.step == status.Detecting:
	case m.Why.Reason == move.NoUser && o.kind == status.LostPath: // Kubernetes detaches the volume of an evicted pod
	case m.Why.Reason == move.NoUser && m.Why.Until.IsZero(): // the machine's fence begins once a successor waits
	case m.Step == status.Observed:
		e.step, e.why = m.Step, move.Finding{Reason: move.OnlyObserving, Detail: e.why.Detail}
	case m.Step == status.Refused && a.switchesOff:
		e = explanation{step: status.Waiting, Outlook: m.Outlook}.because(move.PowerOff, "")
	case m.Why.Reason != "":
		e = explanation{step: m.Step, why: m.Why, Outlook: m.Outlook}
	default:
		e = explanation{step: m.Step, why: move.Finding{Reason: stepWaits[m.Step], Detail: e.why.Detail}, lastError: m.Message}
	}
	for _, m := range a.moves {
		if m.Step == status.Fencing && t.uses(o.pod, m.Volumes...) {
			e.fencedAt = m.Since
		}
	}
	for _, w := range a.fences {
		if e.why.Reason == move.PowerOff && w.Reason == string(move.PowerOffDelayed) {
			e.why = move.Finding{Reason: move.PowerOffDelayed, Detail: w.Message, Until: w.Deadline}
		}
		switch row := e.why.Reason.Row(); {
		case !row.EndsIfOff, w.LastError == "":
		case row.Pages == move.AtDeadline: // the device may be part of the maintenance, so its error shortens no wait
			e.NextObstacle = cmp.Or(e.NextObstacle, move.Finding{Reason: move.PowerOff, Detail: "the power fence fails: " + w.LastError})
		default:
			e.lastError = cmp.Or(e.lastError, w.LastError)
		}
	}
	if a.reboots && !e.final { // a reboot removes no finalizer
		e.EndsByItself = true
	}
	return t.addCause(o, e)
}

// addCause adds what decides the outage's end, whatever its move waits for.
func (t *Tracker) addCause(o *outage, e explanation) explanation {
	needsDetach := e.step != status.Starting || e.why.Reason == move.AwaitingAttach
	if needsDetach && !e.final {
		e.cause, e.causeError = t.findLateDetach(o)
	}
	switch {
	case e.step == status.Starting:
		e.EndsByItself = o.gone && t.followsAnotherOutage(o.pod)
	case e.cause.Reason != "":
		e.EndsByItself = false
	case t.isEndedByKubernetes(o):
		e.EndsByItself = true
		if e.why.Effect() != move.Delays {
			e.why.Note = move.Join(". ", e.why.Note, "Kubernetes usually frees such a pod by itself after about 6 minutes")
		}
	}
	if e.why.Reason == move.PowerOff { // some platforms detach only from a machine that is off
		e.causeError = cmp.Or(e.causeError, e.lastError)
	}
	return e
}

// findLateDetach names an attacher that fails or is slow. Whatever else the move waits for, no successor starts without it.
func (t *Tracker) findLateDetach(o *outage) (cause move.Finding, lastError string) {
	for _, pv := range t.reader.VolumesOf(o.pod) {
		w, pending := detachfence.WaitOf(cmp.Or(t.attachmentOf(pv.Name, o.node), &storagev1.VolumeAttachment{}))
		if late := w.LastError != "" || t.cfg.Clock.Since(w.Since) >= detachesWithin; !pending || !late {
			continue
		}
		if w.LastError == "" && slices.ContainsFunc(t.allPodsOn(o.node), isAttacherThatStays) && o.kind == status.DeadNode {
			return move.Finding{Reason: move.AttacherOnOneNode, Detail: w.Message + ", and seems to run on the failed node"}, ""
		}
		return move.Finding{Reason: move.Reason(w.Reason), Detail: w.Message}, w.LastError
	}
	return move.Finding{}, ""
}

// isAttacherThatStays reports whether a pod has an attacher, and gets no successor until its machine is known to be off.
func isAttacherThatStays(pod *v1.Pod) bool {
	return move.IsOwnedBy(pod, "StatefulSet") && kube.HasAttacher(pod)
}

func (t *Tracker) explainByObjects(o *outage) explanation {
	starting := explanation{step: status.Starting}
	switch {
	case o.gone:
		return explanation{step: status.Starting, why: t.explainNoSuccessor(o.pod)}
	case o.pod.Spec.NodeName == o.node && !o.stayed && !slices.ContainsFunc(t.reader.VolumesOf(o.pod), t.isOurs):
		return explanation{step: status.Refused, why: move.Finding{
			Reason: move.NotWatched, Until: o.since.Add(fenceDueAfter), Detail: move.Join(", and ", o.detail, "the pod has no CSI volume, so ha-sidecar does not move it"),
		}}
	case !isActive(o.pod):
		return t.explainStop(o)
	case o.kind == status.Stuck:
		return t.explainStart(o.pod)
	case o.stayed && t.isCutOff(o.pod):
		return starting.because(move.HeldUntilClean, "node "+o.node+" is back, but the storage refuses it until its old mounts are gone")
	case o.stayed && !waitingSince(o.pod).IsZero():
		return t.explainStart(o.pod)
	case o.stayed && o.relapsed:
		return starting.because(move.NodeFlaps, "node "+o.node+" keeps failing and coming back, and the pod does not become Ready there")
	case o.stayed:
		return starting.because(move.StepStarting, "the failure on node "+o.node+" has ended, but the pod is not Ready again yet")
	case !o.isSuccessor:
		return explanation{step: status.Detecting, why: move.Finding{Reason: t.undetected, Detail: o.detail, Until: o.since.Add(fenceDueAfter)}}
	case o.pod.Spec.NodeName == "":
		return t.explainUnscheduled(o)
	}
	if o.pod.Spec.NodeName != o.node && !move.HasStarted(o.pod) {
		for _, va := range t.attachmentsOn(o.node) {
			if t.uses(o.pod, ptr.Deref(va.Spec.Source.PersistentVolumeName, "")) {
				return explanation{step: status.Detaching}.because(move.StepDetaching, fmt.Sprintf("the successor waits for VolumeAttachment %s to leave node %s", va.Name, o.node))
			}
		}
	}
	e := t.explainStart(o.pod)
	e.since = time.Time{} // part of that time went to the detach
	return e
}

// explainUnscheduled explains a successor that has no node. It gets more time if an autoscaler may add one.
func (t *Tracker) explainUnscheduled(o *outage) explanation {
	e, reason := explanation{step: status.Starting, since: o.pod.CreationTimestamp.Time}, move.Unscheduled
	if node, err := t.nodes.Get(o.node); err == nil && catalog.GroupOf(node).Name != "" {
		reason = move.AwaitingNode
	}
	return e.because(reason, move.Join(": ", "the successor has no node yet", kube.ConditionOf(o.pod, v1.PodScheduled).Message))
}

// moveOf returns the move of the pod's volumes, and prefers one that reports what it waits for.
func (t *Tracker) moveOf(o *outage, moves []move.Progress) (best move.Progress, found bool) {
	for _, m := range moves {
		if !slices.Contains(m.Pods, move.PodName(o.pod)) && !t.uses(o.pod, m.Volumes...) {
			continue
		}
		if m.Why.Reason == move.InProgress && best.Step == status.Deleting {
			continue // the plan only knows that the fence has begun, and the move is past it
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
