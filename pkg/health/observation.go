package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// origin names one speaker: a source and, where the source is stored, the
// object that holds the status.
type origin struct {
	source volume.Source
	// object is a pod's UID or a node's name; empty for the controller plugin.
	object string
}

// Waiting says what keeps an old enough status from being confirmed.
type Waiting string

const (
	// WaitingForLease: the node's Lease was not seen to be renewed, so the
	// status may be a dead kubelet's.
	WaitingForLease Waiting = "lease"
	// WaitingForReport: the node monitor does not renew its report, which may be old.
	WaitingForReport Waiting = "report"
	// WaitingForRead: the live read failed, and is tried again.
	WaitingForRead Waiting = "live-read"
)

// word is what one origin says of one key, for as long as it says it.
type word struct {
	state      volume.State
	conditions []volume.Condition
	worst      volume.Condition
	// since is when the state was first said without interruption.
	since time.Time
	// confirmedAt is zero until enough answers, or age and a check, confirm it.
	confirmedAt time.Time

	// seen counts consecutive answers, and absent complete sweeps in a row that
	// did not name the volume. Polled sources only.
	seen, absent int

	// due is when the word is to be checked; checking is true from then until
	// the answer. Stored sources only.
	due      time.Time
	checking bool
	waiting  Waiting
	// failures counts live reads that failed in a row.
	failures int
	// gone is true once the object stopped saying it without saying otherwise.
	// That is an absence, no recovery, and changes nothing until goneUntil, when
	// the word ends as a suspicion, or until the object itself goes.
	gone      bool
	goneUntil time.Time
}

func (w *word) healthy() bool   { return w.state == volume.StateHealthy }
func (w *word) confirmed() bool { return !w.confirmedAt.IsZero() }

// failing reports whether the word is evidence that outlives its object.
func (w *word) failing() bool {
	return w.state == volume.StateInaccessible && w.confirmed()
}

// remounts reports whether a new mount on the same node would do.
func (w *word) remounts() bool { return !hasKind(w.conditions, volume.Inaccessible) }

// say takes a new answer. It reports whether the state changed, which starts
// everything over.
func (w *word) say(state volume.State, worst volume.Condition, conditions []volume.Condition, at time.Time) bool {
	changed := w.state != state
	if changed {
		*w = word{state: state, since: at}
	}
	w.worst, w.conditions = worst, slices.Clone(conditions)
	w.gone, w.goneUntil = false, time.Time{}
	return changed
}

// count notes one more consecutive answer of a polled source.
func (w *word) count(needed int, at, now time.Time) {
	if w.seen == 0 && !w.confirmed() {
		w.since = at
	}
	w.seen++
	w.absent = 0
	if !w.confirmed() && w.seen >= needed {
		w.confirmedAt = now
	}
}

// miss notes a complete sweep that did not name the volume and would have. It
// breaks the streak of what is not confirmed yet, so that a flapping volume is
// never confirmed. It reports whether the word is over: two in a row are a
// recovery.
func (w *word) miss() bool {
	w.absent++
	if !w.confirmed() {
		w.seen = 0
	}
	return w.absent >= 2
}

// Status is a verdict with what it rests on.
type Status struct {
	volume.Verdict
	// Waiting is set while an old enough status cannot be confirmed.
	Waiting Waiting
	// Conditions are those of the word that the verdict was taken from.
	Conditions []volume.Condition
}

// Abnormal reports whether the status is adverse, confirmed or not.
func (s Status) Abnormal() bool { return s.State.Severity() > volume.StateHealthy.Severity() }

// entry is all that is known of one key.
type entry struct {
	words map[origin]*word
	// suspicion is what is left of a failing verdict that nobody observes any
	// more; nil for none.
	suspicion *suspicion
	// strikes counts how often in a row the key became suspect; it is forgotten
	// at strikesUntil or with an explicit healthy answer.
	strikes      int
	strikesUntil time.Time
}

// suspicion is a failing word kept from memory.
type suspicion struct {
	word   word
	source volume.Source
	// began is when the incident ended that it is about.
	began time.Time
	until time.Time
}

// idle reports whether the entry holds nothing worth keeping.
func (e *entry) idle() bool {
	return len(e.words) == 0 && e.suspicion == nil && e.strikes == 0
}

// origins lists who speaks, in a fixed order, so that verdicts do not depend on
// the order of a map.
func (e *entry) origins() []origin {
	return slices.SortedFunc(maps.Keys(e.words), func(a, b origin) int {
		return cmp.Or(cmp.Compare(a.source, b.source), cmp.Compare(a.object, b.object))
	})
}

// status merges the words: the worst wins, the confirmed one among equals. What
// is kept from memory counts unless somebody confirms as much now.
func (e *entry) status(key volume.Key) Status {
	status := e.worst(key)
	status.Remount = status.State == volume.StateInaccessible && !status.Suspect()
	for o, w := range e.words {
		status.Remount = status.Remount && (w.state != volume.StateInaccessible || w.remounts())
		status.MountFails = status.MountFails || o.source == volume.SourceMount && w.failing()
	}
	return status
}

func (e *entry) worst(key volume.Key) Status {
	var best *word
	var source volume.Source
	for _, o := range e.origins() {
		if w := e.words[o]; best == nil || outweighs(w, best) {
			best, source = w, o.source
		}
	}
	if s := e.suspicion; s != nil && (best == nil || outweighs(&s.word, best)) {
		status := verdictOf(key, s.source, &s.word)
		status.SuspectUntil = s.until
		return status
	}
	if best == nil {
		return Status{Verdict: volume.Verdict{Key: key, State: volume.StateHealthy}}
	}
	return verdictOf(key, source, best)
}

func outweighs(a, b *word) bool {
	if sa, sb := a.state.Severity(), b.state.Severity(); sa != sb {
		return sa > sb
	}
	return a.confirmed() && !b.confirmed()
}

func verdictOf(key volume.Key, source volume.Source, w *word) Status {
	return Status{
		Verdict: volume.Verdict{
			Key:         key,
			State:       w.state,
			Confirmed:   w.confirmed(),
			Since:       w.since,
			ConfirmedAt: w.confirmedAt,
			Reason:      w.worst.Reason,
			Message:     w.worst.Message,
			Source:      source,
		},
		Waiting:    w.waiting,
		Conditions: w.conditions,
	}
}

// stateOf says what one adverse condition means for the volume. A category that
// this version does not know is not healthy, and no reason to act; the same
// holds for the legacy "abnormal", which may mean anything.
func stateOf(kind volume.ConditionKind) volume.State {
	switch kind {
	case volume.DataLoss:
		return volume.StateDataLoss
	case volume.Inaccessible, volume.Damaged:
		return volume.StateInaccessible
	default:
		return volume.StateDegraded
	}
}

// classify finds the worst of the conditions; no condition is an explicit
// healthy answer.
func classify(conditions []volume.Condition) (volume.State, volume.Condition) {
	state, worst := volume.StateHealthy, volume.Condition{}
	for _, c := range conditions {
		if s := stateOf(c.Kind); s.Severity() > state.Severity() {
			state, worst = s, c
		}
	}
	return state, worst
}
