package leader

import (
	"context"
	"fmt"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/utils/clock"
)

// watchedLock records when the lease was last renewed, by our clock and from the start of the request,
// which client-go does not expose. An expired lease is never read or written again: client-go would
// reacquire it, or release it without noticing that it has a new holder.
type watchedLock struct {
	*resourcelock.LeaseLock
	name     string
	ns       string
	duration time.Duration
	deadline time.Duration
	clock    clock.PassiveClock
	restore  *restoreDetector
	renewer  *leaderelection.LeaderElector
	// renewing is closed after the renewer's first write.
	renewing chan struct{}

	mu        sync.RWMutex
	held      bool
	abandoned bool
	renewed   time.Time
	holder    string
	// Whether the previous term ended with no call in flight, and whether this one will.
	cleanBefore, cleanAfter bool
	reads, writes           access
	// denied is the last refusal, if it counts as permanent.
	denied error
	// observed is the lease as acquire last read it; nil if it did not exist. It may be acquired from
	// freeAt on. Only acquire writes these two.
	observed *coordinationv1.Lease
	freeAt   time.Time
}

func newWatchedLock(cfg Config, name string) *watchedLock {
	restore := &restoreDetector{LeaseInterface: cfg.Client.CoordinationV1().Leases(cfg.Namespace)}
	lease := &resourcelock.LeaseLock{
		LeaseMeta:  metav1.ObjectMeta{Namespace: cfg.Namespace, Name: name},
		Client:     restore,
		LockConfig: resourcelock.ResourceLockConfig{Identity: cfg.Identity},
		Labels:     cfg.Labels,
	}
	if cfg.Annotate != nil && name == cfg.Leases[0] {
		lease.Client = annotatingClient{lease.Client.Leases(cfg.Namespace), cfg.Annotate}
	}
	return &watchedLock{
		LeaseLock: lease,
		restore:   restore,
		name:      name, ns: cfg.Namespace, duration: cfg.LeaseDuration, deadline: cfg.RenewDeadline, clock: cfg.Clock, renewing: make(chan struct{}),
	}
}

// Get reads the lease and records its holder.
func (l *watchedLock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	if err := l.usable(); err != nil {
		return nil, nil, err
	}
	rec, raw, err := l.LeaseLock.Get(ctx)
	if err := l.trackAccess(&l.reads, err); err != nil {
		return nil, nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holder = rec.HolderIdentity
	return rec, raw, nil
}

// Create restores a held lease that was deleted.
func (l *watchedLock) Create(ctx context.Context, rec resourcelock.LeaderElectionRecord) error {
	return l.write(rec.HolderIdentity, func() error { return l.LeaseLock.Create(ctx, rec) })
}

// Update renews or releases the lease. Only its holder may release it.
func (l *watchedLock) Update(ctx context.Context, rec resourcelock.LeaderElectionRecord) error {
	if holder := l.otherHolder(); rec.HolderIdentity == "" && holder != "" {
		return fmt.Errorf("%w: lease %s/%s is held by %s", ErrLost, l.ns, l.name, holder)
	}
	if rec.HolderIdentity == "" {
		l.labelHandover(rec)
	}
	return l.write(rec.HolderIdentity, func() error { return l.LeaseLock.Update(ctx, rec) })
}

// write sends a request that makes holder the lease's holder, and records the result.
func (l *watchedLock) write(holder string, send func() error) error {
	if err := l.usable(); err != nil {
		return err
	}
	begun := l.clock.Now()
	if err := l.trackAccess(&l.writes, send()); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holder = holder
	l.renewed = time.Time{}
	if holder == l.Identity() {
		l.held, l.renewed = true, begun
	}
	return nil
}

// usable returns ErrLost once a held lease has expired or was abandoned.
func (l *watchedLock) usable() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	expired := l.held && !l.freshLocked(l.deadline)
	if l.abandoned || expired {
		return fmt.Errorf("%w: lease %s/%s has expired", ErrLost, l.ns, l.name)
	}
	return nil
}

func (l *watchedLock) wasHeld() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.held
}

// abandon stops using the lease without releasing it: stuck work may continue, so other candidates must
// wait for the lease to expire.
func (l *watchedLock) abandon() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.abandoned = true
}

func (l *watchedLock) freshWithin(d time.Duration) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.freshLocked(d)
}

func (l *watchedLock) freshLocked(d time.Duration) bool {
	return !l.renewed.IsZero() && l.clock.Now().Sub(l.renewed) < d && l.restore.err() == nil
}

// expiresAt is when the lease stops counting as held unless renewed before.
func (l *watchedLock) expiresAt(d time.Duration) time.Time {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.renewed.Add(d)
}

func (l *watchedLock) otherHolder() string {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.holder == l.Identity() {
		return ""
	}
	return l.holder
}
