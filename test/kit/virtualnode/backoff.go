package virtualnode

import (
	"sync"
	"time"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// restartDelay is the delay after a number of consecutive crashes. The first restart is immediate.
func restartDelay(crashes int, base, limit time.Duration) time.Duration {
	if crashes <= 1 {
		return 0
	}
	return backoff.Exponential(base, limit, crashes-1)
}

// restarts counts consecutive crashes. As in the kubelet, a run longer than twice the limit resets the
// count.
type restarts struct {
	clock       clock.PassiveClock
	base, limit time.Duration

	mu     sync.Mutex
	counts map[process.ID]crashes
}

type crashes struct {
	attempt int // the last one counted
	count   int
}

func newRestarts(c clock.PassiveClock, base, limit time.Duration) *restarts {
	return &restarts{clock: c, base: base, limit: limit, counts: map[process.ID]crashes{}}
}

// remaining returns how much longer a container that ended has to wait.
func (r *restarts) remaining(id process.ID, attempt int, started, finished time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, ok := r.counts[id]
	if !ok || c.attempt != attempt {
		if finished.Sub(started) > 2*r.limit {
			c.count = 0
		}
		c = crashes{attempt: attempt, count: c.count + 1}
		r.counts[id] = c
	}
	return max(0, restartDelay(c.count, r.base, r.limit)-r.clock.Since(finished))
}

// forget drops the count of a container.
func (r *restarts) forget(id process.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.counts, id)
}
