package health

import (
	"container/heap"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/backoff"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Between failed live reads.
const (
	readRetryMin = time.Second
	readRetryMax = 30 * time.Second
)

// ConfirmedWithin is how long after its first observation a failure that lasts is
// confirmed at the latest, given what Config calls Interval, Confirmations and
// ConfirmAfter, if the driver's sweeps take no longer than an interval together
// and no more than a few live reads fail.
func ConfirmedWithin(interval time.Duration, confirmations int, confirmAfter time.Duration) time.Duration {
	longest := time.Duration(float64(interval) * (1 + jitter))
	return max(time.Duration(confirmations)*longest, confirmAfter+readRetryMax)
}

// check asks for a live read of a stored status that has reached its age.
type check struct {
	origin origin
	// node is the node that the status speaks for, whose Lease must be fresh.
	node string
	keys []volume.Key
}

// answer is what came of a check.
type answer struct {
	check check
	// stale is what was not seen to be renewed; empty: the status is not old.
	stale Waiting
	// err is set when the live read failed: that changes nothing.
	err error
	// readings are what the live object says; nil where it says nothing.
	readings []volume.Reading
}

// tick does what is due at now and returns the checks to be made, one for each
// object.
func (t *tracker) tick(now time.Time) []check {
	var checks []check
	at := map[origin]int{}
	for _, key := range t.timers.pop(now) {
		e := t.entries[key]
		if e == nil {
			continue
		}
		t.lapse(key, e, now)
		for _, o := range e.origins() {
			w := e.words[o]
			if w.due.IsZero() || w.due.After(now) {
				continue
			}
			w.due, w.checking = time.Time{}, true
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

// podsDueUntil reports whether tick has checks of pods after now, until then.
func (t *tracker) podsDueUntil(now, until time.Time) bool {
	if next, ok := t.timers.next(); !ok || next.After(until) {
		return false
	}
	for _, e := range t.entries {
		for o, w := range e.words {
			if o.source == volume.SourcePodStatus && w.due.After(now) && !w.due.After(until) {
				return true
			}
		}
	}
	return false
}

// verify takes the answer of a check: a word is confirmed when the live object
// says the same and the node's Lease is fresh.
func (t *tracker) verify(a answer, now time.Time) {
	live := map[volume.Key]volume.State{}
	for _, r := range mergeReadings(a.readings) {
		live[r.Key], _ = classify(r.Conditions)
	}
	for _, key := range a.check.keys {
		e := t.entries[key]
		if e == nil || e.words[a.check.origin] == nil || !e.words[a.check.origin].checking {
			continue // It said something else meanwhile.
		}
		w := e.words[a.check.origin]
		w.checking = false
		before := w.waiting
		switch {
		case a.err != nil:
			limit := nodeRetryMax
			if a.check.origin.source != volume.SourceNode { // a node may be about to respond again
				w.waiting, limit = WaitingForRead, readRetryMax
			}
			w.failures++
			t.again(key, w, now.Add(backoff.Exponential(readRetryMin, limit, w.failures)))
		case a.stale != "":
			w.waiting = a.stale
		case live[key] == w.state:
			w.waiting, w.failures, w.confirmedAt = "", 0, now
		default:
			// The live object is ahead of the informer: the streak is over.
			w.waiting, w.failures, w.since = "", 0, now
			t.again(key, w, now.Add(t.rules.confirmAfter))
		}
		if before != w.waiting || w.confirmed() {
			t.touch(key)
		}
	}
}

func (t *tracker) again(key volume.Key, w *word, at time.Time) {
	w.due = at
	t.timers.set(at, key)
}

// checkNow has what an object says checked at once, unless it is confirmed.
func (t *tracker) checkNow(o origin, now time.Time) {
	for key := range t.byOrigin[o] {
		if w := t.entries[key].words[o]; !w.confirmed() && !w.checking {
			t.again(key, w, now)
		}
	}
}

// nodeSeen has the words checked again that wait for the node's Lease, or for its monitor:
// either was renewed.
func (t *tracker) nodeSeen(node string, now time.Time) {
	for key := range t.byNode[node] {
		for _, w := range t.entries[key].words {
			if (w.waiting == WaitingForLease || w.waiting == WaitingForReport) && !w.checking && !w.gone && w.due.IsZero() {
				t.again(key, w, now)
			}
		}
	}
}

// unconfirm takes back that what an object says is confirmed.
func (t *tracker) unconfirm(o origin, waiting Waiting) {
	for key := range t.byOrigin[o] {
		if w := t.entries[key].words[o]; w.confirmed() && !w.healthy() {
			w.confirmedAt, w.waiting = time.Time{}, waiting
			t.touch(key)
		}
	}
}

// timers are the times at which a key is to be looked at. An entry may be
// outdated: whoever pops it looks at what is due now.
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

// pop takes the keys whose time has come, each once.
func (t *timers) pop(now time.Time) []volume.Key {
	keys := sets.Set[volume.Key]{}
	for len(*t) > 0 && !(*t)[0].at.After(now) {
		keys[heap.Pop(t).(timer).key] = struct{}{}
	}
	return slices.SortedFunc(maps.Keys(keys), compareKeys)
}

// next is the earliest time, false where there is none.
func (t timers) next() (time.Time, bool) {
	if len(t) == 0 {
		return time.Time{}, false
	}
	return t[0].at, true
}
