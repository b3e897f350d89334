package outage

import (
	"cmp"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// The row of its reason says when an outage is blocked. It then pages, unless nothing has failed or it will end by itself.

const (
	// blockedAfter is how long after a failure its fence is late. That leaves time for a scrape within two minutes.
	blockedAfter = 90 * time.Second
	// excusedFor is the time that a fence gets after a delay, and a call to succeed after an error.
	excusedFor = 30 * time.Second
	// endsWithin bounds an outage whose steps each end in time, and then give way to the next.
	endsWithin = 3 * time.Minute
	// confirmedWithin is how long after a node's last heartbeat its failure is confirmed, with Kubernetes' defaults.
	confirmedWithin = 55 * time.Second
)

// nextSteps say what follows a step if all goes well.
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

// describe also updates the outage's wait.
func (o *outage) describe(e explanation, subject move.Subject, now time.Time) status.Outage {
	out := status.Outage{
		Namespace: o.pod.Namespace, Name: o.pod.Name, Claims: claimNames(o.pod), Node: o.node, Failure: o.kind, Since: o.since,
		Step: e.step, Reason: string(e.why.Reason), Message: e.why.Explanation(), LastError: e.lastError,
	}
	w := nextWait(o, out, e.why.Until, now)
	w.Since = cmp.Or(e.since, w.Since)
	if o.kind == status.Stuck && e.step == status.Starting {
		w.Deadline = o.since.Add(endsWithin) // nothing is known to have failed, and a platform may be slow
	}
	o.wait = Complete(w, subject)
	pages := e.why.Reason.Row().Pages
	if pages != move.WithLateFence {
		o.excusedAt = now
	}
	notBegun := e.step == status.Waiting || e.step == status.Refused
	expected := notBegun && e.EndsByItself
	if pages == move.AtDeadline || pages == move.AfterLimit || expected || o.patientAt.IsZero() {
		o.patientAt = now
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
		at = move.Earlier(at, o.wait.Since.Add(excusedFor))
	}
	switch row := e.why.Reason.Row(); row.Pages {
	case move.Never:
		return o.since.Add(move.LongOutage)
	case move.AtOnce:
		return e.why.Until
	case move.AtDeadline:
		return at
	case move.AfterLimit:
		hasNoEnd := row.Deadline.Then != "" && e.why.Until.IsZero()
		failsAgain := o.relapsed && !move.IsReady(o.pod)
		if hasNoEnd || failsAgain {
			return o.since.Add(blockedAfter)
		}
		return at
	case move.WithLateFence:
		at = move.Earlier(at, move.Latest(o.since.Add(blockedAfter), o.excusedAt.Add(excusedFor), e.fencedAt.Add(move.StepFencing.Deadline().After)))
	case move.WithLateMove:
		if e.uncertain {
			at = move.Earlier(at, move.Latest(o.since.Add(endsWithin), o.patientAt.Add(excusedFor)))
		}
	}
	return move.Earlier(at, move.Latest(o.since.Add(endsWithin), o.patientAt.Add(blockedAfter)))
}

// expectsProgress is false where nothing is known to end the outage, although it is too young to be blocked.
func (o *outage) expectsProgress(e explanation) bool {
	unexplained := o.kind == status.Stuck || e.lastError != "" || e.uncertain || o.relapsed || e.why.Reason == move.Unscheduled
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

// Complete fills a wait's missing deadline and remedy from the table of reasons. It words the remedy for the
// node, of which the waiting controller knows too little.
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
