package outage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has what only a running leader knows. That dates and explains an outage, and can add a pod to those that
// findDown has found. It never takes one away.

// recall adds the outages of the last check to those in found.
func (t *Tracker) recall(found map[string]outage, evidence volume.NodeEvidence) {
	last := *t.last.Load()
	earlierOf := t.addUntraced(found, last, evidence)

	now := t.cfg.Clock.Now()
	inMaintenance := nodesInMaintenance(last)
	for name, o := range found {
		earlier := earlierOf[name]
		if earlier.kind == status.Stuck && earlier.workloadAtFault && o.kind != status.Stuck {
			earlier = outage{}
		}

		joinsMaintenance := o.kind == status.DeadNode && earlier.pod == nil && inMaintenance.Has(o.node)
		o.announced = joinsMaintenance || t.isAnnounced(o, earlier, evidence)

		o.limitAge(*t.checkedAt.Load())
		o.continueFrom(earlier, now)
		o.workloadAtFault = t.isWorkloadAtFault(o)

		if t.isWaived(o) {
			o.waivedUntil = now
		}
		found[name] = o
	}
}

// addUntraced adds the outages of the last check that go on. It returns those of the last check by the present names of
// their pods too.
func (t *Tracker) addUntraced(found, last map[string]outage, evidence volume.NodeEvidence) map[string]outage {
	earlierOf := maps.Collect(maps.All(last))

	// A failure may leave no trace in the objects while its pod has not recovered, as when Kubernetes has replaced it.
	for _, name := range slices.Sorted(maps.Keys(last)) {
		earlier := last[name]
		if earlier.inline != nil {
			continue // it ends with the node monitor's report
		}

		earlier.pod, earlier.gone = t.refresh(earlier.pod)
		earlier.stayed = earlier.isActive() && !earlier.isSuccessor && earlier.kind != status.Stuck

		o, down := t.follow(earlier, evidence, earlierOf)
		isOurs := t.isListed(o) || t.hasLostItsVolumes(o)

		// Without a failure, only the objects can tell a missing pod from a scale-down.
		mayBeScaledDown := o.gone && o.kind == status.Stuck
		if !down || !isOurs || mayBeScaledDown {
			continue
		}

		// A ReplicaSet gives the successor another name.
		current := move.PodName(o.pod)
		if _, known := earlierOf[current]; !known {
			earlierOf[current] = last[name]
		}

		known, isKnown := found[current]
		addsFailure := known.kind == status.Stuck && o.kind != status.Stuck
		if !isKnown || known.gone || addsFailure {
			found[current] = o
		}
	}
	return earlierOf
}

// refresh returns the present state of a pod, or the given one if the pod is gone.
func (t *Tracker) refresh(pod *v1.Pod) (_ *v1.Pod, gone bool) {
	current, err := t.pods.Pods(pod.Namespace).Get(pod.Name)
	if err != nil || current.UID != pod.UID {
		return pod, true
	}
	return current, false
}

// limitAge keeps an outage from beginning while its pod still worked. The objects may suggest that, since a kubelet's
// clock can be wrong, and a move can be older than the outage that it causes. A new leader has to believe them.
func (o *outage) limitAge(checkedAt time.Time) {
	switch {
	case checkedAt.IsZero():
		return // no earlier check has seen the pod work
	case o.showsLate:
		o.since = move.Latest(o.since, o.pod.CreationTimestamp.Time)
	default:
		o.since = move.Latest(o.since, checkedAt)
	}
}

// podStates are in the order in which a pod reaches them.
var podStates = []status.PodState{status.PodScheduled, status.PodStarted, status.PodReady}

// continueFrom adds what the last check knew of the outage. earlier is zero if the outage is new.
func (o *outage) continueFrom(earlier outage, now time.Time) {
	o.since = move.Earlier(o.since, earlier.since)
	o.confirmed = cmp.Or(earlier.confirmed, o.confirmed)
	o.wait = earlier.wait
	o.failingSince = earlier.failingSince
	o.waivedUntil = earlier.waivedUntil

	o.hitAt = now
	if o.stayed {
		o.hitAt = earlier.hitAt
	}

	// If the first pod was Ready, the outage lasts until a pod is Ready, even if a failure hits a successor before that.
	if slices.Index(podStates, earlier.before) > slices.Index(podStates, o.before) {
		o.before = earlier.before
	}

	stillThere := !o.gone && !earlier.wantedAt.IsZero()
	if stillThere || o.isActive() {
		o.wantedAt = now
	}

	o.relapsed = o.relapsed || earlier.relapsed || o.isHitAgain(earlier)
}

// isHitAgain reports whether a failure has hit a pod that was still recovering from an earlier one.
func (o *outage) isHitAgain(earlier outage) bool {
	if earlier.pod == nil || earlier.kind == status.Stuck || o.kind == status.Stuck {
		return false
	}

	wasRecovering := earlier.stayed || earlier.isSuccessor || earlier.pod.UID != o.pod.UID
	return wasRecovering && o.isActive() && !o.stayed && !o.isSuccessor
}
