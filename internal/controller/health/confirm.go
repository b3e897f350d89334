package health

import (
	"container/heap"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Backoff of failed live reads.
const (
	readRetryMin = time.Second
	readRetryMax = 30 * time.Second
)

// ConfirmedWithin is the longest time from the first observation of a lasting failure to its
// confirmation, for these Config values. It assumes that the sweeps together last at most one interval,
// and that few live reads fail.
func ConfirmedWithin(interval time.Duration, confirmations int, confirmAfter time.Duration) time.Duration {
	longest := time.Duration(float64(interval) * (1 + jitter))
	return max(time.Duration(confirmations)*longest, confirmAfter+readRetryMax)
}

// check requests a live read of a stored status that is old enough to be confirmed.
type check struct {
	origin origin
	// node is the node that the status is about. Its Lease must be fresh.
	node string

	// keys are the volumes whose observations the check can confirm.
	keys []volume.Key
}

// checkResult is the result of a check.
type checkResult struct {
	check check
	// stale names what has not been renewed, if the status may be out of date. Otherwise it is empty.
	stale Waiting
	// err is the error of the live read. It leaves the verdict unchanged.
	err error
	// readings come from the live object.
	readings []volume.Reading
}

// advance fires the timers that are due, and returns the checks to run, one for each object.
func (t *tracker) advance(now time.Time) []check {
	var checks []check
	at := map[origin]int{}
	for _, key := range t.timers.pop(now) {
		e := t.entries[key]
		if e == nil {
			continue
		}

		t.expire(key, e, now)
		for _, o := range e.origins() {
			obs := e.observations[o]
			if obs.due.IsZero() || obs.due.After(now) {
				continue
			}

			obs.due = time.Time{}
			obs.checking = true

			i, ok := at[o]
			if !ok {
				i = len(checks)
				at[o] = i
				checks = append(checks, check{origin: o, node: key.Node})
			}
			checks[i].keys = append(checks[i].keys, key)
		}
	}
	return checks
}

// verify applies the result of a check. It confirms an observation if the live object agrees and is not
// stale.
func (t *tracker) verify(result checkResult, now time.Time) {
	live := map[volume.Key]volume.State{}
	for _, r := range mergeReadings(result.readings) {
		live[r.Key], _ = classify(r.Conditions)
	}

	for _, key := range result.check.keys {
		e := t.entries[key]
		if e == nil {
			continue
		}
		obs := e.observations[result.check.origin]
		if obs == nil || !obs.checking {
			continue // The observation changed during the check.
		}

		obs.checking = false
		before := obs.waiting
		switch {
		case result.err != nil:
			// Not knowing confirms nothing, and ends nothing either.
			limit := nodeRetryMax
			if result.check.origin.source != volume.SourceNode { // a node may be about to respond again
				obs.waiting = WaitingForRead
				limit = readRetryMax
			}
			obs.failures++
			t.scheduleCheck(key, obs, now.Add(backoff.Exponential(readRetryMin, limit, obs.failures)))
		case result.stale != "":
			// nodeRenewed starts the next check.
			obs.waiting = result.stale
		case live[key] == obs.state:
			// Only the API server's own copy confirms. The cache may still show a failure that has ended.
			obs.waiting = ""
			obs.failures = 0
			obs.confirmedAt = now
		default:
			// The live object is ahead of the informer: start over.
			obs.waiting = ""
			obs.failures = 0
			obs.since = now
			t.scheduleCheck(key, obs, now.Add(t.confirmAfter(key)))
		}

		if before != obs.waiting || obs.confirmed() {
			t.markDirty(key)
		}
	}
}

func (t *tracker) scheduleCheck(key volume.Key, obs *observation, at time.Time) {
	obs.due = at
	t.timers.set(at, key)
}

// checkNow schedules an immediate check of an object's unconfirmed observations.
func (t *tracker) checkNow(o origin, now time.Time) {
	for key := range t.byOrigin[o] {
		if obs := t.entries[key].observations[o]; !obs.confirmed() && !obs.checking {
			t.scheduleCheck(key, obs, now)
		}
	}
}

// nodeRenewed rechecks the observations that wait for a renewal of the node's Lease or report.
func (t *tracker) nodeRenewed(node string, now time.Time) {
	for key := range t.byNode[node] {
		for _, obs := range t.entries[key].observations {
			if obs.awaitsRenewal() {
				t.scheduleCheck(key, obs, now)
			}
		}
	}
}

// Values of the argument stallsOnly of unconfirm.
const onlyItsStalls, allItsFailures = true, false

// unconfirm revokes the confirmation of a node monitor's adverse observations, or only of its stalls.
func (t *tracker) unconfirm(o origin, stallsOnly bool) {
	for key := range t.byOrigin[o] {
		obs := t.entries[key].observations[o]
		if stallsOnly && !obs.stalled {
			continue
		}
		if obs.confirmed() && !obs.healthy() {
			obs.confirmedAt = time.Time{}
			obs.waiting = WaitingForReport
			t.markDirty(key)
		}
	}
}

// timers is a heap of deadlines. Timers are never canceled, so advance checks what is really due.
type timers []timer

type timer struct {
	at  time.Time
	key volume.Key
}

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }
func (t timers) Swap(i, j int)      { t[i], t[j] = t[j], t[i] }

// Push implements heap.Interface.
func (t *timers) Push(x any) { *t = append(*t, x.(timer)) }

// Pop implements heap.Interface.
func (t *timers) Pop() any {
	last := len(*t) - 1
	x := (*t)[last]
	*t = (*t)[:last]
	return x
}

func (t *timers) set(at time.Time, key volume.Key) { heap.Push(t, timer{at: at, key: key}) }

// pop removes the timers that are due, and returns their distinct keys.
func (t *timers) pop(now time.Time) []volume.Key {
	keys := sets.Set[volume.Key]{}
	for len(*t) > 0 && !(*t)[0].at.After(now) {
		keys[heap.Pop(t).(timer).key] = struct{}{}
	}
	return slices.SortedFunc(maps.Keys(keys), compareKeys)
}

// next returns the earliest deadline, if any.
func (t timers) next() (time.Time, bool) {
	if len(t) == 0 {
		return time.Time{}, false
	}
	return t[0].at, true
}
