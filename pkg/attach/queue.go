package attach

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/workqueue"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// item is one piece of work. Exactly one of its fields is set.
type item struct {
	// key is a volume on a node.
	key volume.Key
	// uid is a VolumeAttachment whose key is not known, or, in trivial mode,
	// not needed.
	uid types.UID
	// pv names a PersistentVolume from which our finalizer is to be removed.
	pv string
}

// queue is a work queue with its own workers.
type queue struct {
	*workqueue.Queue[item]
	// label identifies the queue in metrics and logs.
	label string
	// retry gets the items that fail in this queue. A retry queue points to itself.
	retry *queue
}

// queues keep attaches and detaches from delaying each other. Each kind also has a retry queue, so
// that calls that keep hanging do not delay new work. All four queues share one backoff per item.
type queues struct{ attach, detach *queue }

func newQueues(clk clock.WithTicker) queues {
	withRetry := func(q *workqueue.Queue[item], label string) *queue {
		retry := &queue{Queue: q.Sibling(""), label: label + "-retry"}
		retry.retry = retry
		return &queue{Queue: q, label: label, retry: retry}
	}

	first := workqueue.New[item]("", clk) // unnamed: collector exports the metrics
	return queues{attach: withRetry(first, "attach"), detach: withRetry(first.Sibling(""), "detach")}
}

func (qs queues) all() []*queue {
	return []*queue{qs.attach, qs.attach.retry, qs.detach, qs.detach.retry}
}

func (qs queues) forKind(k Kind) *queue {
	if k.Detaches() {
		return qs.detach
	}
	return qs.attach
}

func (qs queues) shutDown() {
	for _, q := range qs.all() {
		q.ShutDown()
	}
}

func (qs queues) forget(it item)       { qs.attach.Forget(it) }
func (qs queues) failures(it item) int { return qs.attach.Failures(it) }

// route adds the item to q, or to q's retry queue if the item has failed before.
func (q *queue) route(it item) {
	if q.Failures(it) > 0 {
		q = q.retry
	}
	q.Add(it)
}

// Values of the argument resetBackoff of enqueue.
const withoutBackoff, keepBackoff = true, false

// enqueue adds an item to the queue where it most likely belongs; reconcileKey corrects a wrong guess.
func (c *Controller) enqueue(it item, resetBackoff bool) {
	if resetBackoff {
		c.queues.forget(it)
	}

	unwanted := it.key != (volume.Key{}) && c.ledger.unwanted(it.key)
	if it.pv != "" || unwanted {
		c.queues.detach.route(it)
	} else {
		c.queues.attach.route(it)
	}
}

// backOff counts a failure and schedules the item in q's retry queue.
func (c *Controller) backOff(q *queue, it item, cause error) {
	first := c.cfg.RetryIntervalStart
	limit := c.cfg.RetryIntervalMax
	if errors.Is(cause, csirequest.ErrNoSecret) {
		limit = max(min(limit, secretRetryMax), first)
	}

	// Each queue has its own retry queue, so that detaches that keep failing do not delay the retries of attaches.
	q.retry.Fail(it, func(failures int) time.Duration { return backoff.Jitter(backoff.Exponential(first, limit, failures)) })
}

// longWait is how long an item may wait for a worker before the backlog is logged.
const longWait = time.Minute

// logBacklog periodically logs slow queues. Waiting items have not failed, so nothing else logs them.
func (c *Controller) logBacklog(ctx context.Context) {
	for runner.Sleep(ctx, c.cfg.Clock, longWait/2) {
		for _, q := range c.queues.all() {
			if n, oldest := q.Backlog(); oldest > longWait {
				klog.FromContext(ctx).Info("Work is backing up: the driver is slow, or --worker-threads is too low", "lane", q.label, "waiting", n, "oldest", oldest.Round(time.Second))
			}
		}
	}
}
