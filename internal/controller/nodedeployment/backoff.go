package nodedeployment

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
)

// retention is how long an unused entry is kept, in multiples of the maximum delay. A claim that is still
// pending is seen again within one maximum delay.
const retention = 4

// backoffs schedules this node's attempts to acquire claims.
type backoffs struct {
	// base and limit are Config.BaseDelay and Config.MaxDelay.
	base, limit time.Duration
	random      func() float64

	mu      sync.Mutex
	byClaim map[types.UID]claimBackoff
	// swept is when unused entries were last dropped.
	swept time.Time
}

// claimBackoff is the state of this node's attempts to acquire one claim.
type claimBackoff struct {
	attempts int
	// due is the time of the next attempt, or zero if none is scheduled.
	due      time.Time
	lastUsed time.Time
	// reason is the last logged reason for not acquiring the claim.
	reason string
}

func newBackoffs(base, limit time.Duration, random func() float64) *backoffs {
	return &backoffs{base: base, limit: limit, random: random, byClaim: map[types.UID]claimBackoff{}}
}

// wait returns the time until the next attempt. If none is scheduled, it picks a random time within the
// window.
func (b *backoffs) wait(uid types.UID, now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sweep(now)

	entry := b.byClaim[uid]
	if entry.due.IsZero() {
		entry.due = now.Add(time.Duration(b.random() * float64(b.window(entry.attempts))))
	}
	entry.lastUsed = now
	b.byClaim[uid] = entry
	return max(0, entry.due.Sub(now))
}

// Values of the argument noCapacity of fail.
const forLackOfCapacity, forOtherCause = true, false

// fail counts a failed attempt and schedules the next. Without capacity the delay is at least half the
// maximum, since an early retry would not help.
func (b *backoffs) fail(uid types.UID, now time.Time, noCapacity bool) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	entry := b.byClaim[uid]
	entry.attempts++
	least := time.Duration(0)
	window := b.window(entry.attempts)
	if noCapacity {
		least = b.limit / 2
		window = b.limit / 2
	}

	// Zero would mean no requeue.
	d := max(time.Nanosecond, least+time.Duration(b.random()*float64(window)))

	entry.due = now.Add(d)
	entry.lastUsed = now
	b.byClaim[uid] = entry
	return d
}

// succeed counts a successful attempt, so that other nodes go first if this node has to release the claim.
func (b *backoffs) succeed(uid types.UID, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.byClaim[uid] = claimBackoff{attempts: b.byClaim[uid].attempts + 1, lastUsed: now}
}

func (b *backoffs) forget(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.byClaim, uid)
}

// reasonChanged records why a claim was not acquired, and reports whether the reason is new.
func (b *backoffs) reasonChanged(uid types.UID, reason string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	entry := b.byClaim[uid]
	if entry.reason == reason {
		return false
	}

	entry.reason = reason
	b.byClaim[uid] = entry
	return true
}

// window is the maximum delay after a number of attempts.
func (b *backoffs) window(attempts int) time.Duration {
	return backoff.Exponential(b.base, b.limit, attempts+1)
}

// sweep drops unused entries, whose claims are gone. The caller holds mu.
func (b *backoffs) sweep(now time.Time) {
	if now.Sub(b.swept) < b.limit {
		return
	}

	b.swept = now
	for uid, entry := range b.byClaim {
		if now.Sub(entry.lastUsed) > retention*b.limit {
			delete(b.byClaim, uid)
		}
	}
}
