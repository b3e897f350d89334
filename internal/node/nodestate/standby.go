package nodestate

import "time"

// A standby times the Leases and probes the ports as the leader does. If the leader dies with its node, the election then
// runs beside the detection of that failure, and not before it (ADR 63).

const (
	// standbyWarmUp is how long a standby must have observed. It covers an election, and a renewal of each Lease before it.
	standbyWarmUp = 30 * time.Second
	// ReturnWithin is how long after the others a healthy node may take to come back from a mass failure.
	ReturnWithin = time.Minute
)

// standby is what decides whether a new leader may rely on its earlier observations.
type standby struct {
	// checkedAt is the time of the last call of StandBy, or zero.
	checkedAt time.Time
	// down is how many nodes were overdue or not Ready at checkedAt.
	down int
	// reliableFrom is the earliest time at which the process can become leader and keep its observations.
	reliableFrom time.Time
	// endedAt is when the process began to lead, or zero.
	endedAt time.Time
	// keptObservations is true if the leader relies on what it has seen as a standby.
	keptObservations bool
}

func (s standby) hasEnded() bool { return !s.endedAt.IsZero() }

// hasGap reports whether the process has not run for a while, as in a paused VM.
func (s standby) hasGap(now time.Time) bool { return now.Sub(s.checkedAt) > 2*ProbeInterval }

// StandBy takes the place of FindOverdue until the process leads. After that it does nothing, and returns false.
func (l *Leases) StandBy(now time.Time) (standsBy bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.standby.hasEnded() {
		return false
	}

	// Most nodes also look down while it is this process that is cut off. And only the leader knows that the last nodes
	// of a mass failure still have time to return.
	down := l.countDown(now)
	areMostDown := 2*down > len(l.seen)
	oneOfSeveralReturns := l.standby.down > 1 && down < l.standby.down

	switch {
	case l.standby.checkedAt.IsZero():
		l.standby.reliableFrom = now.Add(standbyWarmUp)
	case l.standby.hasGap(now), areMostDown || oneOfSeveralReturns:
		l.standby.reliableFrom = now.Add(ReturnWithin)
	}
	l.standby.checkedAt = now
	l.standby.down = down

	if !l.isAtRest(now) {
		l.others = l.findSeenSince(now)
		l.forgetDeleted(now)
	}
	return true
}

// countDown counts the nodes that the limits may take for failing.
func (l *Leases) countDown(now time.Time) (down int) {
	for name, seen := range l.seen {
		if l.isPastGrace(seen, now) || !Reported(l.node(name)).Ready() {
			down++
		}
	}
	return down
}

// SyncAsStandby is Sync until the process leads. From then on, the owner must see each result of Sync.
func (l *Leases) SyncAsStandby(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.standby.hasEnded() {
		l.sync(node, l.cfg.Clock.Now())
	}
}

// Lead ends the time as a standby, and keeps its observations if they are reliable.
func (l *Leases) Lead(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.standby.endedAt = now
	l.standby.keptObservations = !l.standby.hasGap(now) && !now.Before(l.standby.reliableFrom)
	if l.standby.keptObservations {
		return
	}

	// A Lease that looks old may only have had no chance to be renewed, and a silent port may have been our own network.
	clear(l.seen)
	clear(l.ports)
	l.sorted = nil
	l.others = seenSince{}
}
