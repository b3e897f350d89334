// Package controlloop runs the informers, queue and workers of a controller that reconciles objects by key.
package controlloop

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/workqueue"
)

// Config configures a Loop. All fields but Panics are required.
type Config struct {
	// Name labels the metrics of the queue.
	Name                                 string
	Workers                              int
	RetryIntervalStart, RetryIntervalMax time.Duration
	// Panics counts the reconciles that panic.
	Panics interface{ Inc() }
}

// Loop reconciles keys. It runs once.
type Loop struct {
	cfg      Config
	queue    *workqueue.Queue[string]
	handlers kube.Handlers
	own      []cache.SharedIndexInformer

	mu sync.Mutex
	// woken has the keys that were woken since their last reconcile began.
	woken sets.Set[string]
	// active has the keys that are being reconciled.
	active sets.Set[string]
}

// New returns a Loop.
func New(cfg Config) *Loop {
	return &Loop{
		cfg: cfg, queue: workqueue.New[string](cfg.Name, clock.RealClock{}),
		handlers: kube.Handlers{}, woken: sets.New[string](), active: sets.New[string](),
	}
}

// Watch makes Run subscribe to an informer that runs elsewhere.
func (l *Loop) Watch(informer cache.SharedIndexInformer, handler cache.ResourceEventHandler) {
	l.handlers[informer] = handler
}

// Own is Watch for an informer that Run starts and stops.
func (l *Loop) Own(informer cache.SharedIndexInformer, handler cache.ResourceEventHandler) {
	l.Watch(informer, handler)
	l.own = append(l.own, informer)
}

// Add queues a key, unless it waits for a retry. So a controller's own writes cause no hot loop.
func (l *Loop) Add(key string) { l.queue.Add(key) }

// Wake queues a key and ends its wait, also one that a running reconcile is about to ask for.
func (l *Loop) Wake(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.woken.Insert(key)
	l.queue.Forget(key)
	l.queue.Add(key)
}

// Waiting lists the keys that have failed, or asked for a later reconcile. It includes those that are being
// reconciled, which may be about to fail on what they have read.
func (l *Loop) Waiting() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return sets.List(l.active.Clone().Insert(l.queue.Failed()...))
}

type requeue struct {
	after time.Duration
	cause error
}

func (r requeue) Error() string { return fmt.Sprintf("requeued after %v: %v", r.after, r.cause) }

// After is the result of a reconcile that wants the next one after d, or when it is woken. cause is nil unless the
// reconcile has failed.
func After(d time.Duration, cause error) error { return requeue{d, cause} }

// Run reconciles until stop is closed or ctx ends, and waits for the reconciles in progress. Only ctx cancels those.
// A key whose reconcile fails or panics is retried with a backoff.
func (l *Loop) Run(ctx context.Context, stop <-chan struct{}, reconcile func(ctx context.Context, key string) error) error {
	var running sync.WaitGroup
	defer running.Wait()
	intake, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() {
		select {
		case <-stop:
			cancel()
		case <-intake.Done():
		}
	})
	l.queue.Start()
	defer l.queue.ShutDown()

	synced, removeHandlers, err := l.handlers.Add()
	if err != nil {
		return fmt.Errorf("adding an event handler of %s: %w", l.cfg.Name, err)
	}
	defer removeHandlers()
	for _, informer := range l.own {
		running.Go(func() { informer.RunWithContext(intake) })
	}
	if !cache.WaitFor(intake, "", synced...) {
		return nil
	}
	for range l.cfg.Workers {
		running.Go(func() {
			for key := range l.queue.Items(intake) {
				l.process(ctx, key, reconcile)
			}
		})
	}
	<-intake.Done()
	return nil
}

// process reconciles a key, and schedules its next reconcile by the result.
func (l *Loop) process(ctx context.Context, key string, reconcile func(context.Context, string) error) {
	l.mu.Lock()
	l.woken.Delete(key)
	l.active.Insert(key)
	l.mu.Unlock()

	logger := klog.FromContext(ctx).WithValues("key", key)
	err := runner.Recover(logger, l.cfg.Panics, func() error { return reconcile(klog.NewContext(ctx, logger), key) })
	later, requeued := errors.AsType[requeue](err)
	if requeued {
		err = later.cause
	}
	if err != nil && ctx.Err() == nil && !apierrors.IsConflict(err) {
		logger.Error(err, "Failed to reconcile, retrying")
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.active.Delete(key)

	// Wake has queued the key again during the reconcile. A delay would postpone the change that woke it.
	if l.woken.Has(key) {
		return
	}

	switch {
	case requeued:
		l.queue.Forget(key)
		l.queue.Fail(key, func(int) time.Duration { return later.after })
	case err == nil:
		l.queue.Forget(key)
	case apierrors.IsConflict(err):
		// No backoff: the event of the newer version normally comes sooner, and queues the key.
		l.queue.AddAfter(key, l.cfg.RetryIntervalStart)
	default:
		l.queue.Fail(key, func(failures int) time.Duration {
			return backoff.Jitter(backoff.Exponential(l.cfg.RetryIntervalStart, l.cfg.RetryIntervalMax, failures))
		})
	}
}
