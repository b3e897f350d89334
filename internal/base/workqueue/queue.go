// Package workqueue is client-go's delaying queue with a backoff that events cannot bypass.
//
// client-go's rate-limited queue hands out a failed item as soon as it is added again. A controller
// that writes its error to the object would then retry in a hot loop.
package workqueue

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"
)

// Queue holds each item once, and gives it to one worker at a time.
type Queue[T comparable] struct {
	*shared[T]
	name  string
	items workqueue.TypedDelayingInterface[T] // nil until Start
	// added is when Add queued each item that waits for a worker.
	added map[T]time.Time
}

// shared is the state that a queue has in common with its siblings.
type shared[T comparable] struct {
	clock    clock.WithTicker
	mu       sync.Mutex
	failures map[T]failure[T]
}

type failure[T comparable] struct {
	count int
	until time.Time
	// retryIn is the queue that gets the item when its backoff ends.
	retryIn *Queue[T]
}

// New returns a queue. If it has a name, client-go exports the workqueue metrics for it.
func New[T comparable](name string, c clock.WithTicker) *Queue[T] {
	return &Queue[T]{name: name, shared: &shared[T]{clock: c, failures: map[T]failure[T]{}}}
}

// Sibling returns a queue for other workers. An item that is in backoff is so in both queues.
func (q *Queue[T]) Sibling(name string) *Queue[T] { return &Queue[T]{name: name, shared: q.shared} }

// Start starts the queue's goroutines, which run until ShutDown. Items that are added before Start
// are dropped.
func (q *Queue[T]) Start() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.items = workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[T]{Name: q.name, Clock: q.clock})
}

// ShutDown stops a started queue. Workers still get the items that are already due.
func (q *Queue[T]) ShutDown() { q.items.ShutDown() }

// Add queues an item. An item that is in backoff is already queued for later.
func (q *Queue[T]) Add(item T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.clock.Now()
	if q.items == nil || q.failures[item].until.After(now) {
		return
	}
	if q.added == nil {
		q.added = map[T]time.Time{}
	}
	if _, waiting := q.added[item]; !waiting {
		q.added[item] = now
	}
	q.items.Add(item)
}

// AddAfter queues an item after d, or at the end of its backoff if that is later.
func (q *Queue[T]) AddAfter(item T, d time.Duration) {
	q.mu.Lock()
	items := q.items
	q.mu.Unlock()
	if items != nil {
		items.AddAfter(item, d)
	}
}

// Items is the loop of a worker. It yields the items that are due, until the queue is shut down and
// empty. Once ctx has ended it yields no more.
func (q *Queue[T]) Items(ctx context.Context) iter.Seq[T] {
	return func(yield func(T) bool) {
		for more := true; more; {
			item, shutdown := q.items.Get()
			if shutdown {
				return
			}
			more = ctx.Err() == nil
			if more && q.due(item) {
				more = yield(item)
			}
			q.items.Done(item)
		}
	}
}

// due reports whether an item may be handled now, and requeues it if not: client-go keeps only the
// earliest of the times for which an item was added.
func (q *Queue[T]) due(item T) bool {
	q.mu.Lock()
	if delete(q.added, item); len(q.added) == 0 {
		q.added = nil // the first list has grown it to the size of the cluster
	}
	f := q.failures[item]
	q.mu.Unlock()
	remaining := f.until.Sub(q.clock.Now())
	if remaining > 0 {
		f.retryIn.AddAfter(item, remaining)
	}
	return remaining <= 0
}

// Backlog is the number of items from Add that wait for a worker, and the longest wait so far.
func (q *Queue[T]) Backlog() (n int, oldest time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.clock.Now()
	for _, at := range q.added {
		oldest = max(oldest, now.Sub(at))
	}
	return len(q.added), oldest
}

// Fail counts a failure, and puts the item in backoff for the delay that it returns. delay gets
// the number of failures in a row, and must not call the queue.
func (q *Queue[T]) Fail(item T, delay func(failures int) time.Duration) time.Duration {
	q.mu.Lock()
	count := q.failures[item].count + 1
	d := delay(count)
	q.failures[item] = failure[T]{count, q.clock.Now().Add(d), q}
	q.mu.Unlock()
	q.AddAfter(item, d)
	return d
}

// EndBackoff lets the item be added again. Its failures still count towards the next delay.
func (q *Queue[T]) EndBackoff(item T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if f, ok := q.failures[item]; ok {
		q.failures[item] = failure[T]{count: f.count}
	}
}

// Forget ends the item's backoff and forgets its failures.
func (q *Queue[T]) Forget(item T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.failures, item)
}

// Failures is how often in a row the item has failed.
func (q *Queue[T]) Failures(item T) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.failures[item].count
}

// Remaining is how long the item's backoff still lasts, or 0.
func (q *Queue[T]) Remaining(item T) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return max(q.failures[item].until.Sub(q.clock.Now()), 0)
}

// Failed lists the items that have failed and were not forgotten since.
func (q *Queue[T]) Failed() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Keys(q.failures))
}
