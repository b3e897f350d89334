package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// origin identifies where readings come from: a source and, for a stored source, the API object.
type origin struct {
	source volume.Source
	// object is a pod's UID or a node's name; empty for the controller plugin.
	object string
}

// Waiting is the reason why a status that is old enough is not confirmed.
type Waiting string

const (
	// WaitingForLease: no renewal of the node's Lease was observed, so the kubelet may be dead.
	WaitingForLease Waiting = "lease"
	// WaitingForReport: the node monitor does not renew its report, which may be old.
	WaitingForReport Waiting = "report"
	// WaitingForRead: the live read failed, and will be retried.
	WaitingForRead Waiting = "live-read"
)

// observation is the state that one origin reports for one key.
type observation struct {
	state      volume.State
	conditions []volume.Condition

	// worst is the condition that decides the state.
	worst volume.Condition
	// stalled is true if I/O hangs, and no error was confirmed since the state began.
	stalled bool
	// transient is true if the failure does not show that the node has lost its path to the volume, for example because
	// a fence causes it. It then ends with its report, and leaves no suspicion.
	transient bool
	// mount summarizes the errors of a failing mount. It is set only for volume.SourceMount.
	mount volume.MountErrors
	// since is when the current state was first reported.
	since time.Time
	// confirmedAt is zero until enough answers, or age and a check, confirm it.
	confirmedAt time.Time

	// seen and absent count the consecutive sweeps with and without the volume. Polled sources only.
	seen, absent int

	// due is the time of the next check, and checking is true while it runs. Only readings from API objects are checked.
	due      time.Time
	checking bool

	// waiting is why the last check has not confirmed the observation.
	waiting Waiting
	// failures counts live reads that failed in a row.
	failures int
	// withdrawn is true once the object no longer mentions the volume. The observation still counts until
	// withdrawnUntil or the object's deletion, and then becomes a suspicion.
	withdrawn      bool
	withdrawnUntil time.Time
}

func (obs *observation) healthy() bool   { return obs.state == volume.StateHealthy }
func (obs *observation) confirmed() bool { return !obs.confirmedAt.IsZero() }

// failing reports whether the observation is a confirmed failure, which outlives its object.
func (obs *observation) failing() bool {
	return obs.state == volume.StateInaccessible && obs.confirmed()
}

// showsLostPath reports whether the observation is a confirmed failure of the way to the storage.
func (obs *observation) showsLostPath(source volume.Source) bool {
	ofOtherCause := source == volume.SourceNode || source == volume.SourceMount || source == volume.SourceStuck
	return obs.failing() && !obs.remounts() && !ofOtherCause
}

// awaitsRenewal reports whether only a renewal of the node's Lease or report starts the next check.
func (obs *observation) awaitsRenewal() bool {
	stale := obs.waiting == WaitingForLease || obs.waiting == WaitingForReport
	scheduled := obs.checking || !obs.due.IsZero()
	return stale && !scheduled && !obs.withdrawn
}

// remounts reports whether remounting on the same node would fix the volume.
func (obs *observation) remounts() bool { return !hasKind(obs.conditions, volume.Inaccessible) }

// update records a reading. It reports whether the state changed, which restarts confirmation.
func (obs *observation) update(state volume.State, worst volume.Condition, conditions []volume.Condition, at time.Time) bool {
	changed := obs.state != state
	if changed {
		*obs = observation{state: state, since: at}
	}

	errorConfirmed := obs.confirmed() && !obs.stalled
	obs.stalled = onlyStalls(conditions) && !errorConfirmed
	obs.worst = worst
	obs.conditions = slices.Clone(conditions)
	obs.withdrawn = false
	obs.withdrawnUntil = time.Time{}
	return changed
}

// reasonStall is the reason of I/O that hangs or is queued, so that the writer sees no error.
const reasonStall = "NotResponding"

// onlyStalls reports whether the conditions make the volume inaccessible, and none of them by an error.
func onlyStalls(conditions []volume.Condition) bool {
	state, _ := classify(conditions)
	return state == volume.StateInaccessible && !slices.ContainsFunc(conditions, func(c volume.Condition) bool {
		return stateOf(c.Kind) == state && c.Reason != reasonStall
	})
}

// count records one more consecutive reading of a polled source.
func (obs *observation) count(needed int, at, now time.Time) {
	if obs.seen == 0 && !obs.confirmed() {
		obs.since = at
	}

	obs.seen++
	obs.absent = 0
	if !obs.confirmed() && obs.seen >= needed {
		obs.confirmedAt = now
	}
}

// miss records that a complete list of unhealthy volumes lacked this one. It resets an unconfirmed
// count, so that a flapping volume is never confirmed. It returns true at the second miss in a row,
// which is a recovery.
func (obs *observation) miss() bool {
	obs.absent++
	if !obs.confirmed() {
		obs.seen = 0
	}
	return obs.absent >= 2
}

// Status is a verdict with its evidence.
type Status struct {
	volume.Verdict
	// Waiting is set while an old enough status cannot be confirmed.
	Waiting Waiting
	// Conditions come from the observation that decided the verdict.
	Conditions []volume.Condition
}

// Abnormal reports whether the status is adverse, confirmed or not.
func (s Status) Abnormal() bool { return s.State.Severity() > volume.StateHealthy.Severity() }

// entry is the tracker's state for one key.
type entry struct {
	observations map[origin]*observation
	suspicion    *suspicion
	// incidents counts how often in a row the key became suspect. It is reset at incidentsUntil, or by a
	// healthy reading.
	incidents      int
	incidentsUntil time.Time
}

// suspicion is a failure that is remembered after its source stopped checking the volume.
type suspicion struct {
	observation observation
	source      volume.Source
	// began is when the incident ended.
	began time.Time
	until time.Time
}

// outweighs reports whether the suspicion decides the verdict. best is nil if there is no observation.
func (s *suspicion) outweighs(best *observation) bool {
	return best == nil || outweighs(&s.observation, best)
}

// showsFailureOf reports whether the node itself is confirmed to be down, or was when the volume left it.
func (e *entry) showsFailureOf(node string) bool {
	if obs := e.observations[nodeOrigin(node)]; obs != nil && obs.failing() {
		return true
	}
	s := e.suspicion
	return s != nil && s.source == volume.SourceNode && s.observation.failing()
}

// idle reports whether the entry can be dropped.
func (e *entry) idle() bool {
	return len(e.observations) == 0 && e.suspicion == nil && e.incidents == 0
}

// origins are sorted, so that verdicts do not depend on map order.
func (e *entry) origins() []origin {
	return slices.SortedFunc(maps.Keys(e.observations), func(a, b origin) int {
		return cmp.Or(cmp.Compare(a.source, b.source), cmp.Compare(a.object, b.object))
	})
}

// status merges the observations. The worst wins, among equals a confirmed one, then the failure of the node,
// and then an error over a stall. A suspicion wins only if it outweighs all of them.
func (e *entry) status(key volume.Key) Status {
	status := e.worst(key)
	status.Remount = status.State == volume.StateInaccessible && !status.Suspect()
	if s := e.suspicion; s != nil {
		status.PathLost = s.observation.showsLostPath(s.source)
	}

	for _, o := range e.origins() {
		obs := e.observations[o]
		status.PathLost = status.PathLost || obs.showsLostPath(o.source)

		// A new mount helps only if every source reports damage, and none a lost path.
		if obs.state == volume.StateInaccessible && !obs.remounts() {
			status.Remount = false
		}

		isHidden := o.source != volume.SourceMount && (status.Suspect() || status.Source == volume.SourceMount)
		if isHidden && obs.state == volume.StateInaccessible && !obs.withdrawn {
			status.AlsoReported = true
		}

		status.OnNetwork = status.OnNetwork || obs.worst.OnNetwork
		status.OnDisk = status.OnDisk || obs.worst.OnDisk
		if o.source == volume.SourceMount && obs.failing() {
			status.MountFails = true
		}
		status.Mount = laterMountErrors(status.Mount, obs.mount)
	}
	return status
}

// worst returns the status of the observation or suspicion that decides the verdict.
func (e *entry) worst(key volume.Key) Status {
	var best *observation
	var source volume.Source
	for _, o := range e.origins() {
		if obs := e.observations[o]; best == nil || replaces(obs, o.source, best, source) {
			best = obs
			source = o.source
		}
	}

	if s := e.suspicion; s != nil && s.outweighs(best) {
		status := verdictOf(key, s.source, &s.observation)
		status.SuspectUntil = s.until
		return status
	}

	if best == nil {
		return Status{Verdict: volume.Verdict{Key: key, State: volume.StateHealthy}}
	}
	return verdictOf(key, source, best)
}

// replaces reports whether an observation decides the verdict in place of the best one so far. A reader of
// Verdicts alone learns from the source that a node has failed, so no other source may hide that.
func replaces(obs *observation, source volume.Source, best *observation, bestSource volume.Source) bool {
	switch {
	case outweighs(best, obs):
		return false
	case outweighs(obs, best), source == volume.SourceNode && obs.failing():
		return true
	case source == volume.SourceMount, bestSource == volume.SourceMount: // a failed mount counts for less than any other report
		return source != volume.SourceMount
	}
	return best.stalled && !obs.stalled
}

// outweighs reports whether a is in a worse state than b, or in the same state and alone confirmed.
func outweighs(a, b *observation) bool {
	if sa, sb := a.state.Severity(), b.state.Severity(); sa != sb {
		return sa > sb
	}
	return a.confirmed() && !b.confirmed()
}

func verdictOf(key volume.Key, source volume.Source, obs *observation) Status {
	return Status{
		Verdict: volume.Verdict{
			Key:         key,
			State:       obs.state,
			Confirmed:   obs.confirmed(),
			Since:       obs.since,
			ConfirmedAt: obs.confirmedAt,
			Stalled:     obs.stalled,
			Reason:      obs.worst.Reason,
			Message:     obs.worst.Message,
			Source:      source,
		},
		Waiting:    obs.waiting,
		Conditions: obs.conditions,
	}
}

// stateOf maps an adverse condition to a state. Unknown categories and the legacy "abnormal" are not
// healthy, but too vague to act on.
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

// classify returns the worst condition and its state. No conditions means healthy.
func classify(conditions []volume.Condition) (volume.State, volume.Condition) {
	state := volume.StateHealthy
	worst := volume.Condition{}
	for _, c := range conditions {
		if s := stateOf(c.Kind); s.Severity() > state.Severity() {
			state = s
			worst = c
		}
	}
	return state, worst
}
