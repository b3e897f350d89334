package outage

import (
	"cmp"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file decides what status and the alerts show for a pod that is down. It never influences the move.
//
// Each reason for a wait has a row in the table of package move, which defines how long the wait is normal. Until then,
// status shows the next step. After that the outage is blocked, and status shows a remedy. A blocked outage pages, with
// two exceptions:
//   - Nothing has failed, and the pod's own spec may be at fault. That never pages.
//   - The outage is expected to end without a person. That pages after 10 minutes.

const (
	// fenceDueAfter is how long after a failure its fence counts as late. Prometheus can then still alert within two
	// minutes.
	fenceDueAfter = 90 * time.Second
	// retryTime is the least time that a step gets before it pages. It applies to a step that reports errors, such as a
	// failing detach, and to a fence that begins late, as after a cordon's delay.
	retryTime = 30 * time.Second
	// moveDueAfter is how long after a failure the whole move counts as late, even if each of its steps is on time.
	moveDueAfter = 3 * time.Minute
	// confirmedWithin is how long after a node's last heartbeat its failure is confirmed, with Kubernetes' defaults.
	confirmedWithin = 55 * time.Second
)

// nextSteps maps each step to the one that follows it if all goes well.
var nextSteps = map[status.Step]string{
	status.Detecting: "the failure is confirmed, and the move begins",
	status.Waiting:   "the pod leaves its node",
	status.Holding:   "the pod leaves its node",
	status.Evicting:  "the pod stops, and gets a successor",
	status.Fencing:   "the fence is in place, and the pod gets a successor",
	status.Deleting:  "the pod gets a successor",
	status.Detaching: "the volume is attached to the successor's node",
	status.Starting:  "the pod starts",
}

// describe returns the outage as status shows it. It also updates the wait and the timers in o, for the next check.
func (o *outage) describe(e explanation, subject move.Subject, now time.Time) status.Outage {
	out := status.Outage{
		Namespace: o.pod.Namespace, Name: o.pod.Name, Claims: claimNames(o.pod), Node: o.node, Failure: o.kind, Since: o.since,
		Step: e.step, Reason: string(e.why.Reason), Message: e.why.Explanation(), LastError: e.lastError,
	}
	w := nextWait(o, out, e.why.Until, now)
	w.Since = cmp.Or(e.since, w.Since)
	if e.why.Reason == move.MountFails {
		w.Since = move.Earlier(o.since, waitingSince(o.pod)) // the pod has waited for a minute before its errors count
	}
	if o.kind == status.Stuck && e.step == status.Starting {
		w.Deadline = o.since.Add(moveDueAfter) // nothing is known to have failed, and a platform may be slow
	}
	o.wait = Complete(w, subject)
	pages := e.why.Reason.Row().Pages
	if pages != move.WithLateFence {
		o.fenceTimerFrom = now
	}
	notBegun := e.step == status.Waiting || e.step == status.Refused
	expected := notBegun && e.EndsByItself
	if pages == move.AtDeadline || pages == move.AfterLimit || expected || o.moveTimerFrom.IsZero() {
		o.moveTimerFrom = now
	}
	deadline := o.blockedAt(e)
	isLong := now.Sub(o.since) >= move.LongOutage
	out.Blocked = isLong || !now.Before(deadline)
	switch {
	case o.kind == status.Stuck && e.ofWorkload: // nothing has failed
	case e.EndsByItself:
		out.Pages = isLong
	default:
		out.Pages = out.Blocked
	}
	// The deadline above is that of the move's own wait. If a fault behind that wait is known, such as a failing attacher,
	// the user sees the fault instead, and is promised no next step.
	if e.cause.Reason != "" {
		e.why, e.lastError, e.uncertain = e.cause, e.causeError, true
		out.Reason, out.Message, out.LastError = string(e.why.Reason), e.why.Explanation(), e.lastError
		o.wait.Remedy = e.why.RemedyFor(subject)
	}
	switch {
	case out.Blocked && e.NextObstacle.Reason != "" && e.NextObstacle.Reason != e.why.Reason:
		out.Message += ". Also, " + e.NextObstacle.Explanation()
		out.Remedy, out.Command = e.why.WayOutWith(e.NextObstacle, subject, o.pod)
	case out.Blocked, e.cause.Reason != "", pages == move.AfterLimit, e.why.Reason.Row().Action == move.DeletePod:
		out.Remedy, out.Command = e.why.WayOut(subject, o.pod)
	}
	if !out.Blocked && o.expectsProgress(e) {
		out.Next, out.NextBy = o.nextStep(e, deadline, now)
	}
	return out
}

// blockedAt is when the outage is blocked if nothing changes.
func (o *outage) blockedAt(e explanation) time.Time {
	at := o.wait.Deadline
	if e.lastError != "" {
		at = move.Earlier(at, o.wait.Since.Add(retryTime))
	}
	switch row := e.why.Reason.Row(); row.Pages {
	case move.Never:
		return o.since.Add(move.LongOutage)
	case move.AtOnce:
		return e.why.Until
	case move.AtDeadline:
		return at
	case move.AfterLimit: // the move is throttled, and pages once that should have ended
		hasNoEnd := row.Deadline.Then != "" && e.why.Until.IsZero()
		failsAgain := o.relapsed && !move.IsReady(o.pod)
		if hasNoEnd || failsAgain {
			return o.since.Add(fenceDueAfter)
		}
		return at
	case move.WithLateFence:
		at = move.Earlier(at, move.Latest(o.since.Add(fenceDueAfter), o.fenceTimerFrom.Add(retryTime), e.fencedAt.Add(move.StepFencing.Deadline().After)))
	case move.WithLateMove:
		if e.uncertain {
			at = move.Earlier(at, move.Latest(o.since.Add(moveDueAfter), o.moveTimerFrom.Add(retryTime)))
		}
	}
	return move.Earlier(at, move.Latest(o.since.Add(moveDueAfter), o.moveTimerFrom.Add(fenceDueAfter)))
}

// expectsProgress is false where nothing is known to end the outage, although it is too young to be blocked.
func (o *outage) expectsProgress(e explanation) bool {
	unexplained := o.kind == status.Stuck || e.lastError != "" || e.uncertain || o.relapsed || e.why.Reason == move.Unscheduled || e.why.Reason == move.MountFails
	return !unexplained && e.why.Effect() == move.Delays
}

// nextStep returns what comes next, and when at the latest.
func (o *outage) nextStep(e explanation, deadline, now time.Time) (next string, by time.Time) {
	if then := e.why.Reason.Deadline().Then; then != "" && !e.why.Until.IsZero() {
		return then, e.why.Until
	}
	if expected := o.since.Add(confirmedWithin); e.why.Reason == move.Unconfirmed && expected.After(now) {
		return nextSteps[status.Detecting], expected
	}
	return nextSteps[e.step], deadline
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

// Complete fills a wait's missing deadline and remedy from the table of reasons. It fits the remedy to the facts about
// the node in subject: for example, it advises no reboot of a node that etcd needs.
func Complete(w status.Wait, subject move.Subject) status.Wait {
	reason := move.Reason(w.Reason)
	if w.Deadline.IsZero() && !w.Since.IsZero() {
		w.Deadline = w.Since.Add(reason.Deadline().After)
	}
	w.Remedy = move.Finding{Reason: reason, Remedy: w.Remedy}.RemedyFor(subject)
	return w
}

// IsOverdue reports whether a wait has outlasted its deadline.
func IsOverdue(w status.Wait, now time.Time) bool {
	return !w.Deadline.IsZero() && now.After(w.Deadline)
}
