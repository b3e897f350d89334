package budget

import (
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// maxPause bounds the pause between two trials, unless the cooldown is longer.
const maxPause = time.Hour

// EarlyTrialAfter is how long pods whose volumes return errors wait for a limit, before one of them is tried.
const EarlyTrialAfter = 30 * time.Second

// Breaker is the circuit breaker. The zero value is closed.
type Breaker struct {
	// Open is also true while it is half-open.
	Open bool
	// Since is when the breaker opened, and Until is when it becomes half-open.
	Since, Until time.Time
	// Trials is how many moves may be under way while it is half-open.
	Trials int
	// Failures counts the trials that failed in a row.
	Failures int
	// Calm is the time since which the failures are within the limit and no trial runs, or zero.
	Calm time.Time
	// LastFailure is the time of the latest failure among those that opened it.
	LastFailure time.Time
}

// State names the state of the breaker.
func (b Breaker) State() string {
	switch {
	case !b.Open:
		return status.BreakerClosed
	case b.Trials == 0:
		return status.BreakerOpen
	default:
		return status.BreakerHalfOpen
	}
}

// next returns the new state, given the failures and the number of running trials.
func (b Breaker) next(now time.Time, cooldown time.Duration, d Domain, underWay int) Breaker {
	if d.Limit == NoLimit {
		return Breaker{}
	}

	if b.State() == status.BreakerClosed {
		if !d.exceedsLimit() {
			return b
		}
		b = Breaker{Open: true, Since: now, Until: now.Add(cooldown), LastFailure: d.LastFailure}
	}

	calm := !d.exceedsLimit() && underWay == 0
	b.Calm = heldSince(b.Calm, now, calm)
	// A trial finds out whether the storage works. If only a few dead nodes are left, none is needed.
	if len(d.Lost) == 0 && hasLasted(b.Calm, now, min(cooldown, nodestate.ReturnWithin)) {
		return Breaker{}
	}

	if b.State() == status.BreakerOpen {
		if now.Before(b.Until) {
			return b
		}
		b.Trials = 1
		b.Calm = heldSince(time.Time{}, now, calm)
	}

	over := calm && len(d.Failing) == 0
	if over || hasLasted(b.Calm, now, cooldown) {
		return Breaker{}
	}
	return b
}

// withoutTrials is next for a breaker that only the end of the mass failure closes.
func (b Breaker) withoutTrials(now time.Time, d Domain) Breaker {
	if !b.Open && d.exceedsLimit() {
		b = Breaker{Open: true, LastFailure: d.LastFailure}
	}

	b.Calm = heldSince(b.Calm, now, !d.exceedsLimit())
	if !b.Open || hasLasted(b.Calm, now, nodestate.ReturnWithin) {
		return Breaker{}
	}
	return b
}

// heldSince updates the time since which a condition has held without interruption. It is zero while it does not.
func heldSince(since, now time.Time, holds bool) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case since.IsZero():
		return now
	}
	return since
}

func hasLasted(since, now time.Time, d time.Duration) bool {
	return !since.IsZero() && now.Sub(since) >= d
}

// succeeded returns the state after a successful trial, which is replaced by two.
func (b Breaker) succeeded() Breaker {
	b.Trials = max(b.Trials, 1) + 1
	b.Failures = 0
	return b
}

// failed returns the state after a failed trial, which doubles the pause. Trials that fail together count once.
func (b Breaker) failed(now time.Time, cooldown time.Duration) Breaker {
	if b.Trials == 0 {
		return b
	}

	b.Failures++
	b.Trials = 0
	b.Calm = time.Time{}
	b.Until = now.Add(backoff.Exponential(cooldown, max(cooldown, maxPause), b.Failures+1))
	return b
}

func breakerLimit(share intstr.IntOrString, nodes int) int {
	if share.Type == intstr.String && share.StrVal == "100%" {
		return NoLimit
	}
	return nodeLimit(share, nodes)
}
