package outage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// remembered returns the earlier outages, which last until a pod has recovered: those that follow a failure, and those
// of stuck pods. A pod whose own node is back is left out while it waits for the volume of another failed node.
func (t *Tracker) remembered(last map[string]outage, waiting []outage) (afterFailure, stuck []outage) {
	awaitsDetach := map[*v1.Pod]bool{}
	for _, o := range waiting {
		awaitsDetach[o.pod] = o.isSuccessor
	}

	for _, name := range slices.Sorted(maps.Keys(last)) {
		o := last[name]
		pod, err := t.pods.Pods(o.pod.Namespace).Get(o.pod.Name)
		if o.gone = err != nil || pod.UID != o.pod.UID; !o.gone {
			o.pod = pod
		}

		// A stuck pod keeps its time if it is replaced, so that deleting it again and again silences no page.
		if o.kind == status.Stuck {
			if !o.workloadAtFault {
				stuck = append(stuck, o)
			}
			continue
		}

		o.stayed = o.isActive() && !o.isSuccessor
		if !o.stayed || !awaitsDetach[o.pod] {
			afterFailure = append(afterFailure, o)
		}
	}
	return afterFailure, stuck
}

// bySuccessor returns the outages of the last check by pod. It also lists each one whose pod has ended under the names
// of that pod's successors, which a ReplicaSet names anew.
func (t *Tracker) bySuccessor(last map[string]outage, remembered []outage) map[string]outage {
	byName := maps.Clone(last)
	for _, o := range remembered {
		if o.isActive() {
			continue
		}

		for _, pod := range t.successorsOf(o) {
			if _, known := byName[move.PodName(pod)]; !known {
				byName[move.PodName(pod)] = last[move.PodName(o.pod)]
			}
		}
	}
	return byName
}

// sinceLastCheck dates the outages that only a move shows. The move may be much older than they are: if its node comes
// back while its fence is pending, the pods work until that fence lands. An outage that the last check knew keeps its age.
func (t *Tracker) sinceLastCheck(outages []outage) []outage {
	for i := range outages {
		outages[i].since = move.Latest(outages[i].since, *t.checkedAt.Load())
	}
	return outages
}

// beforeFailure returns what counts of a stuck pod's wait once a failure hits that pod. Any other outage counts whole.
func (o outage) beforeFailure(now time.Time) outage {
	switch {
	case o.kind != status.Stuck:
		return o
	case o.workloadAtFault:
		return outage{}
	case o.isOrdinaryStart(now): // It was no outage yet, but the pod has not worked since then.
		return outage{failure: failure{since: o.since}}
	}

	o.before = status.PodStarted // Nothing shows that its successor could not start.
	return o
}

// podStates are in the order in which a pod reaches them.
var podStates = []status.PodState{status.PodScheduled, status.PodStarted, status.PodReady}

// continueFrom adds what only the last check knows. earlier is zero if the outage is new.
func (o *outage) continueFrom(earlier outage, now time.Time) {
	o.since = move.Earlier(o.since, earlier.since)
	o.confirmed = cmp.Or(earlier.confirmed, o.confirmed)
	o.wait = earlier.wait
	o.failingSince = earlier.failingSince
	o.excusedUntil = earlier.excusedUntil

	if !o.stayed {
		o.hitAt = now
	}

	// A successor that is hit before it is Ready does not lower the bar.
	if slices.Index(podStates, earlier.before) > slices.Index(podStates, o.before) {
		o.before = earlier.before
	}

	stillThere := !o.gone && !earlier.wantedAt.IsZero()
	if stillThere || o.isActive() {
		o.wantedAt = now
	}

	o.relapsed = o.relapsed || earlier.relapsed
	if !o.relapsed && o.isHitAgain(earlier) {
		o.relapsed = true

		// The node was probably failing already when the pod stopped being Ready.
		if !move.IsReady(o.pod) && !wasNeverReady(o.pod) {
			o.since = move.Earlier(o.since, move.Latest(move.ReadyChangedAt(o.pod), o.since.Add(-hangShowsWithin)))
		}
	}
}

// isHitAgain reports whether a failure has hit a pod that was still recovering from an earlier one.
func (o *outage) isHitAgain(earlier outage) bool {
	if earlier.pod == nil || earlier.kind == status.Stuck || o.kind == status.Stuck {
		return false
	}

	wasRecovering := earlier.stayed || earlier.isSuccessor || earlier.pod.UID != o.pod.UID
	return wasRecovering && o.isActive() && !o.stayed && !o.isSuccessor
}
