package outage

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file decides what status shows for a pod that is down. While the move is on time, status shows its step.
// Otherwise it shows the outage as blocked, with a remedy.

// failsAfter is how long a step may keep failing and still count as on time.
const failsAfter = 30 * time.Second

// waitOut is the remedy of a wait that has none of its own, because ha-sidecar goes on at its deadline.
const waitOut = "ha-sidecar goes on by itself after this wait, so ask status again then; meanwhile, check the node and its path to the storage"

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

// observe updates what the outage waits for and since when, and since when its step has been failing.
func (o *outage) observe(e explanation, subject move.Subject, now time.Time) {
	o.wait = Complete(o.nextWait(e, now), subject)
	if e.cause.Reason != "" {
		o.wait.Remedy = e.cause.RemedyFor(subject)
	}

	// A refusal counts as failing too, so that the time does not restart if a step fails right after the refusal ends.
	if e.isFailing() || e.shown().Effect() != move.Delays {
		o.failingSince = cmp.Or(o.failingSince, now)
	} else {
		o.failingSince = time.Time{}
	}
}

// stays reports whether the pod is not going to be moved as things stand.
func (o *outage) stays(e explanation, now time.Time) bool {
	why := e.shown()
	if why.Effect() != move.Delays || why.Reason == move.BreakerOpen || why.Reason == move.BreakerHalfOpen {
		return true
	}

	if e.nextObstacle.Reason != "" && e.nextObstacle.Effect() == move.Refuses {
		return true
	}

	// An ordinary start often has errors for a while. Only a late detach shows that it is not going to end.
	if o.kind == status.Stuck && e.cause.Reason == "" {
		return false
	}

	// A step that hangs gives no error, so it counts as failing at its deadline.
	hangs := IsOverdue(o.wait, now) || e.hasFailed
	keepsFailing := !o.failingSince.IsZero() && now.Sub(o.failingSince) >= failsAfter
	return hangs || keepsFailing
}

// describe returns the outage as status shows it.
func (t *Tracker) describe(o *outage, e explanation, subject move.Subject, now time.Time) status.Outage {
	why := e.shown()
	out := status.Outage{
		Namespace: o.pod.Namespace, Name: o.pod.Name, Claims: podstate.ClaimNames(o.pod), Node: o.node, Failure: o.kind, Since: o.since,
		Step: e.step, Reason: string(why.Reason), Message: why.Explanation(), LastError: e.shownError(),
	}

	if o.isSuccessor && !o.gone {
		out.To = o.pod.Spec.NodeName
	}

	pod := downPod{
		downFor: now.Sub(move.Latest(o.since, o.waivedUntil)), stays: o.stays(e, now),
		inMaintenance: t.isInMaintenance(*o), workloadAtFault: o.workloadAtFault,
	}
	out.Pages = pod.pages()
	out.Blocked = out.Pages || pod.stays || IsOverdue(o.wait, now)

	if then := why.Reason.Deadline().Then; then != "" && why.Until.After(now) {
		out.Next = then
		out.NextBy = why.Until
	}
	if out.Blocked {
		t.addRemedy(&out, o, e, subject)
	} else if o.kind != status.Stuck && !o.workloadAtFault {
		out.Next = cmp.Or(out.Next, nextSteps[e.step])
	}
	return out
}

// addRemedy adds the remedy of a blocked outage, and the command that applies it if there is one.
func (t *Tracker) addRemedy(out *status.Outage, o *outage, e explanation, subject move.Subject) {
	why, next := e.shown(), e.nextObstacle
	why.StopsFirst = t.stopsFirst(o)
	next.StopsFirst = why.StopsFirst

	if next.Reason != "" && next.Reason != why.Reason {
		out.Message += ". Also, " + next.Explanation()
		out.Remedy, out.Command = why.WayOutWith(next, subject, o.pod)
	} else {
		out.Remedy, out.Command = why.WayOut(subject, o.pod)
	}

	volumes := t.ourVolumesOf(o.pod)
	if slices.ContainsFunc(volumes, lacksStorageFence) {
		out.Remedy = move.WithoutStorageFence(out.Remedy)
	}
	out.Remedy = move.NameClasses(cmp.Or(out.Remedy, waitOut), volumes)
}

func lacksStorageFence(pv *v1.PersistentVolume) bool {
	return catalog.DriverNamed(move.StorageOf(pv).Driver).Fence == catalog.NoFence
}
