package capacity

import (
	"math/rand/v2"
	"sync"
	"time"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/workqueue"
)

// refreshGap is the minimum time between refreshes of an item, so that a burst of new volumes causes one call.
const refreshGap = time.Second

// queue schedules polls and refreshes. Neither bypasses the backoff of an item.
type queue struct {
	*workqueue.Queue[item]
	clock    clock.PassiveClock
	interval time.Duration

	mu       sync.Mutex
	lastPoll map[item]time.Time
}

func newQueue(cfg Config) *queue {
	return &queue{
		Queue: workqueue.New[item]("csistoragecapacity", cfg.Clock),
		clock: cfg.Clock, interval: cfg.PollInterval, lastPoll: map[item]time.Time{},
	}
}

// refresh queues an item for refreshGap after its last poll.
func (q *queue) refresh(it item) {
	q.mu.Lock()
	wait := q.lastPoll[it].Add(refreshGap).Sub(q.clock.Now())
	q.mu.Unlock()
	q.AddAfter(it, max(wait, q.Remaining(it)))
}

// recordPoll notes a GetCapacity call, and reports whether it is the item's first.
func (q *queue) recordPoll(it item) (first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, polled := q.lastPoll[it]
	q.lastPoll[it] = q.clock.Now()
	return !polled
}

// schedulePoll ends the item's backoff and queues its next poll. All items start together, so the first delay
// is spread over the whole interval.
func (q *queue) schedulePoll(it item, first bool) {
	q.Forget(it)
	if first {
		q.AddAfter(it, rand.N(q.interval)+1)
	} else {
		q.AddAfter(it, backoff.Jitter(q.interval))
	}
}

// reset forgets the item's failures and its last poll.
func (q *queue) reset(it item) {
	q.Forget(it)
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.lastPoll, it)
}
