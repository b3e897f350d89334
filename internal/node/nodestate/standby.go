package nodestate

import "time"

// A standby times the Leases and probes the ports as the leader does. If the leader dies with its node, the election then
// runs beside the detection of that failure, and not before it (ADR 63).

const (
	// standbyWarmUp is how long a standby must have observed. It covers an election, and a renewal of each Lease before it.
	standbyWarmUp = 30 * time.Second
	// standbyRecovery replaces it after what may have been a mass failure. It is the time that the limits give the
	// last nodes to return from one, which a new leader does not remember.
	standbyRecovery = time.Minute
)

// standby is what decides whether a new leader may rely on its earlier observations.
type standby struct {
	// checkedAt is the time of the last call of StandBy, or zero.
	checkedAt time.Time
	// overdue is how many nodes were overdue then.
	overdue int
	// reliableFrom is the earliest start of a leadership that keeps the observations.
	reliableFrom time.Time
	// leads is true once Lead has been called, and keptObservations if it has relied on them.
	leads, keptObservations bool
}

// hasGap reports whether the process has not run for a while, as in a paused VM.
func (s standby) hasGap(now time.Time) bool { return now.Sub(s.checkedAt) > 2*ProbeInterval }

// StandBy takes the place of FindOverdue until the process leads. After that it does nothing, and returns false.
func (l *Leases) StandBy(now time.Time) (standsBy bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.standby.leads {
		return false
	}

	// Most nodes also look overdue while it is this process that is cut off.
	overdue := l.countPastGrace(now)
	areMostOverdue := 2*overdue > len(l.seen)
	oneOfSeveralReturns := l.standby.overdue > 1 && overdue < l.standby.overdue

	switch {
	case l.standby.checkedAt.IsZero():
		l.standby.reliableFrom = now.Add(standbyWarmUp)
	case l.standby.hasGap(now), areMostOverdue || oneOfSeveralReturns:
		l.standby.reliableFrom = now.Add(standbyRecovery)
	}
	l.standby.checkedAt = now
	l.standby.overdue = overdue

	if !l.isAtRest(now) {
		l.oldestRenewal = l.findOldestRenewal(now)
		l.forgetDeleted(now)
	}
	return true
}

func (l *Leases) countPastGrace(now time.Time) (overdue int) {
	for _, seen := range l.seen {
		if l.isPastGrace(seen, now) {
			overdue++
		}
	}
	return overdue
}

// SyncAsStandby is Sync until the process leads. From then on, the owner must see each result of Sync.
func (l *Leases) SyncAsStandby(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.standby.leads {
		l.sync(node, l.cfg.Clock.Now())
	}
}

// Lead ends the time as a standby, and keeps its observations if they are reliable.
func (l *Leases) Lead(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.standby.leads = true
	l.standby.keptObservations = !l.standby.hasGap(now) && !now.Before(l.standby.reliableFrom)
	if l.standby.keptObservations {
		return
	}

	// A Lease that looks old may only have had no chance to be renewed, and a silent port may have been our own network.
	clear(l.seen)
	clear(l.ports)
	l.sorted = nil
	l.oldestRenewal = time.Time{}
	l.server.restart(now)
}
