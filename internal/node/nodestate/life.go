package nodestate

import (
	"cmp"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A healthy kubelet needs up to 55 seconds to replace a dead connection to the API server, which is longer than
// Kubernetes waits for it. So a node that shows signs of life fails only after Config.ReconnectTimeout (ADR 59).

// life is what the probes have shown since a node's Lease became late.
type life struct {
	// result is that of the last probe, except that a sign of life stands until it has been missing for silentFor.
	// One lost packet must not end the wait.
	result probeResult
	// missingSince is when the first probe began that did not repeat the sign of life, or zero.
	missingSince time.Time
}

// after returns what is known after one more probe.
func (l life) after(result probeResult, began time.Time) life {
	if result.showsLife() || !l.result.showsLife() {
		return life{result: result}
	}

	l.missingSince = cmp.Or(l.missingSince, began)
	if began.Sub(l.missingSince) >= silentFor {
		return life{result: result}
	}
	return l
}

// startReconnectWait returns when a node that shows signs of life may fail. It is zero if the node gets no such time.
// The first call after Ready has become Unknown starts that time, so a new leader starts again: the outage that
// has ended the last leader may have kept the kubelet from reconnecting too.
func (l *Leases) startReconnectWait(name string, state State, now time.Time) time.Time {
	seen, known := l.seen[name]
	_, failed := l.failed[name]
	_, shutDown := l.shutdowns[name]
	switch {
	case l.cfg.ReconnectTimeout == 0, !known, !state.Unknown(), failed:
		return time.Time{}
	case shutDown, state.OffTaint != "", l.seemsOff(name, now): // its pods have stopped
		return time.Time{}
	}

	seen.unknownAt = cmp.Or(seen.unknownAt, now)
	l.record(name, seen)

	// Reconnecting kubelets open no circuit breaker, which would give the last of them time to follow the others.
	afterOthers := l.reconnectedAt.Add(min(ReturnWithin, l.cfg.ReconnectTimeout))
	return slices.MaxFunc([]time.Time{seen.unknownAt.Add(l.cfg.ReconnectTimeout), afterOthers, l.silenceEndsAt(seen)}, time.Time.Compare)
}

// mayReconnect reports whether a node still has time to renew its Lease. That includes a node whose port answered
// earlier, and which has not been probed since its last renewal.
func (l *Leases) mayReconnect(name string, state State, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	result := l.seen[name].life.result
	awaitsProbe := result == notProbed && l.ports[name].answers()
	mayLive := result.showsLife() || awaitsProbe

	return mayLive && now.Before(l.startReconnectWait(name, state, now))
}

// findSignsOfLife returns the value of volume.NodeEvidence.Alive.
func (l *Leases) findSignsOfLife(now time.Time) (alive map[string]volume.SignOfLife) {
	for name, seen := range l.seen {
		if !seen.life.result.showsLife() || l.isKnownOff(name) || l.seemsOff(name, now) {
			continue
		}
		if seen.life.result == portRefuses && l.cfg.ReconnectTimeout == 0 {
			continue // a firewall may refuse for a dead machine, and this setting is the operator's way out
		}

		if alive == nil {
			alive = map[string]volume.SignOfLife{}
		}

		alive[name] = volume.SignOfLife{KubeletAnswers: seen.life.result == kubeletAnswers, FailsAt: l.startReconnectWait(name, Reported(l.node(name)), now)}
	}
	return alive
}
