package nodestate

import (
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// When a machine with an API server loses power, the kubelets that used it are away for up to 55 seconds. They are no
// further failures (ADR 63).

// reconnection is a gap between two renewals of a Lease, during which the kubelet answered.
type reconnection struct {
	lostAt, backAt time.Time
}

// lastRenewal returns when this process saw the Lease renewed. If it has seen no renewal, it returns the time in the
// Lease. A kubelet with a wrong clock then does not count as reconnecting, and may open the circuit breaker.
func (s observation) lastRenewal() time.Time {
	if s.renewed {
		return s.at
	}
	return s.renewTime
}

// reconnectionAfterRenewal returns the node's last reconnection, given that it has just renewed its Lease.
func (s observation) reconnectionAfterRenewal(now time.Time) reconnection {
	if s.life.result == kubeletAnswers {
		return reconnection{lostAt: s.lastRenewal(), backAt: now}
	}
	return s.reconnection
}

// noteReconnect records that a kubelet which has lost a dead machine's API server is back, given its node's observation
// before the renewal.
func (l *Leases) noteReconnect(node string, before observation, now time.Time) {
	if _, listed := slices.BinarySearch(l.evidence.Reconnecting, node); listed && before.isLate(now) {
		l.reconnectedAt = now
	}
}

// findReconnecting returns the value of volume.NodeEvidence.Reconnecting, given the other evidence.
func (l *Leases) findReconnecting(e volume.NodeEvidence, now time.Time) (names []string) {
	if len(e.Unanswered) == 0 || l.cfg.ReconnectTimeout == 0 {
		return nil
	}

	// The port of a node behind a firewall never answers, so that shows no dead machine.
	deadNodes := slices.DeleteFunc(slices.Clone(e.Unanswered), func(name string) bool {
		return l.isFiltered(name) && !l.seen[name].readsOff
	})

	for name := range l.seen {
		lostAt, reconnects := l.reconnectingSince(name, e.Alive[name], now)
		stoppedWithIt := func(dead string) bool {
			seen := l.seen[dead]
			return dead != name && seen.lastRenewal().Sub(lostAt).Abs() <= seen.lateAfter
		}

		// Kubelets that lose the API server for no visible reason are a mass failure, whose last node gets time to return.
		if reconnects && slices.ContainsFunc(deadNodes, stoppedWithIt) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

// reconnectingSince returns a kubelet's last renewal before it lost its connection, if it still has time to recover.
func (l *Leases) reconnectingSince(name string, life volume.SignOfLife, now time.Time) (lostAt time.Time, reconnects bool) {
	seen := l.seen[name]
	if _, failed := l.failed[name]; failed {
		return time.Time{}, false
	}

	if life.KubeletAnswers {
		return seen.lastRenewal(), life.FailsAt.IsZero() || now.Before(life.FailsAt)
	}

	// A kubelet renews its Lease some seconds before it reports its node as Ready again.
	return seen.reconnection.lostAt, now.Sub(seen.reconnection.backAt) < RenewedWithin
}
