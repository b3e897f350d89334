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

// seenSince has the times since which every node that the limits do not count has shown that it runs.
type seenSince struct {
	// renewed counts only the renewals of their Leases.
	renewed time.Time
	// answered also counts the connections that their kubelets' ports have accepted.
	answered time.Time
}

// awaitsOthers reports whether the limits may still miss a node that stopped with this one. It is called for a node
// that would otherwise fail now. No limit protects a machine that is off.
func (l *Leases) awaitsOthers(name string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	seen, known := l.seen[name]
	if !known || l.seemsOff(name, now) || l.othersAreKnown(seen, now) || l.othersHaveAnswered(name, now) {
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
	return !l.others.renewed.Before(missedAt)
}

// othersHaveAnswered reports whether a node is silent, and no other can have fallen silent with it. For a node that
// answers, the ports of the others show nothing: their kubelets may have lost the API server too.
func (l *Leases) othersHaveAnswered(name string, now time.Time) bool {
	return l.hasBeenSilent(name, now) && !l.others.answered.Before(l.ports[name].missedSince)
}

func (l *Leases) findSeenSince(now time.Time) seenSince {
	since := seenSince{renewed: now, answered: now}
	for name, seen := range l.seen {
		if l.expired(name, seen, now) || Reported(l.node(name)).GivenUp() {
			continue
		}

		if seen.at.Before(since.renewed) {
			since.renewed = seen.at
		}
		if at := l.lastSeenRunning(name); at.Before(since.answered) {
			since.answered = at
		}
	}
	return since
}

// lastSeenRunning returns when a node last renewed its Lease, or its port accepted a connection. A refusal does not
// count, because the kubelet has exited then, and its node is about to count as failing.
func (l *Leases) lastSeenRunning(name string) time.Time {
	renewedAt := l.seen[name].at
	if p := l.ports[name]; p.accepts() && p.probedAt.After(renewedAt) {
		return p.probedAt
	}
	return renewedAt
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
