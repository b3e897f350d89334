package nodestate

import (
	"cmp"
	"slices"
	"time"
)

// Kubelets renew at different moments, so nodes that stop together become overdue one after another. The first must
// not fail before the limits count the others (ADR 22).

// othersWait bounds that wait, for kubelets that seldom renew. It outlasts Kubernetes' default node grace period.
const othersWait = time.Minute

// awaitsOthers reports whether the limits may still miss a node that stopped with this one. It is called for a node
// that would otherwise fail now. No limit protects a machine that is off.
func (l *Leases) awaitsOthers(name string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	seen, known := l.seen[name]
	if !known || l.seemsOff(name, now) || l.othersAreKnown(seen, now) {
		return false
	}

	seen.waitingSince = cmp.Or(seen.waitingSince, now)
	l.record(name, seen)
	return now.Sub(seen.waitingSince) < othersWait
}

// othersAreKnown reports whether each node counts against the limits, or has renewed since this one missed a renewal.
// No renewal counts as missed while the API server is not available.
func (l *Leases) othersAreKnown(seen observation, now time.Time) bool {
	availableSince := now.Add(-l.server.availableFor(now))
	missedAt := slices.MaxFunc([]time.Time{seen.at, availableSince}, time.Time.Compare).Add(seen.lateAfter)
	return !l.oldestRenewal.Before(missedAt)
}

// findOldestRenewal returns the oldest renewal among the nodes that the limits do not count, or now.
func (l *Leases) findOldestRenewal(now time.Time) time.Time {
	oldest := now
	for name, seen := range l.seen {
		if seen.at.Before(oldest) && !l.expired(name, seen, now) && !Reported(l.node(name)).GivenUp() {
			oldest = seen.at
		}
	}
	return oldest
}

// forgetDeleted drops the nodes whose Node and Lease are both gone, except a late one that still awaits the others.
func (l *Leases) forgetDeleted(now time.Time) {
	for name, seen := range l.seen {
		// A Node that exists without a Lease must go on counting as down, or the limits would miss it.
		if !seen.renewTime.IsZero() || l.node(name) != nil {
			continue
		}
		if !seen.isLate(now) || l.othersAreKnown(seen, now) {
			delete(l.seen, name)
			delete(l.ports, name)
			l.sorted = nil
		}
	}
}
