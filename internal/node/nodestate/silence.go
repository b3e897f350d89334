package nodestate

import (
	"errors"
	"fmt"
	"time"
)

// Config.Silence is a promise in both directions: a longer outage fails a node without Kubernetes, and a shorter one
// never does, whatever Kubernetes makes of it (ADR 79).

// The values of --node-failure that are no durations.
const (
	// ByReadyCondition leaves it to Kubernetes when a node has failed.
	ByReadyCondition = "notready"
	// ByLease stands for leaseSilence.
	ByLease = "lease"
)

const (
	leaseSilence = 10 * time.Second
	// minSilence is five probes in a row. Fewer would be lost to a busy network.
	minSilence = 5 * time.Second
)

// ParseSilence returns the Config.Silence for a value of --node-failure.
func ParseSilence(value string) (time.Duration, error) {
	switch value {
	case ByReadyCondition:
		return 0, nil
	case ByLease:
		return leaseSilence, nil
	}

	silence, err := time.ParseDuration(value)
	if err != nil {
		return 0, errors.New("use notready, lease or a duration such as 20s")
	}
	if silence < minSilence {
		return 0, fmt.Errorf("use at least %v, or a few lost packets would get a node fenced", minSilence)
	}
	return silence, nil
}

// hasBeenSilent reports whether a node's Lease is late, and its port has missed all probes for Config.Silence. The time
// ends with the start of the last probe, because the node may have returned while that probe waited for its timeout.
func (l *Leases) hasBeenSilent(name string, now time.Time) bool {
	return l.cfg.Silence > 0 && l.isLateAndSilent(name, now) && l.ports[name].silentTime() >= l.cfg.Silence
}

// silenceEndsAt returns when a node has been away for Config.Silence, judged by its Lease alone. The outage may have
// begun just before the renewal that is missing.
func (l *Leases) silenceEndsAt(seen observation) time.Time {
	if l.cfg.Silence == 0 {
		return time.Time{}
	}
	return seen.at.Add(seen.lateAfter + l.cfg.Silence)
}

// mayBeShortOutage reports whether a node that is not known to be silent or stopped may have been away for less than
// Config.Silence.
func (l *Leases) mayBeShortOutage(name string, state State, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if state.Deleted() || state.OffTaint != "" {
		return false
	}

	awayUntil := now
	if p := l.ports[name]; !p.missedSince.IsZero() && !l.isFiltered(name) {
		awayUntil = p.probedAt
	}
	return awayUntil.Before(l.silenceEndsAt(l.seen[name]))
}
