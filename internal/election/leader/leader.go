// Package leader holds several leases and reports, by this process's monotonic clock, whether all of
// them are still held.
//
// ha-sidecar's own lease is acquired first, then those of the sidecars it replaces, so that an old
// sidecar can never act beside it. It takes none of those until all are free, so that sidecars which stay keep
// working. All are watched from the start, so that the leases of a dead leader expire together, not one after
// another. Once a lease is acquired, client-go renews and releases it.
package leader

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"
)

// The timers that the commands have by default.
const (
	DefaultLeaseDuration = 15 * time.Second
	DefaultRetryPeriod   = 2 * time.Second
	// DefaultRenewDeadline outlasts an election of etcd that begins just before a renewal. Kubernetes' usual 10 s do not.
	DefaultRenewDeadline = DefaultRetryPeriod + etcdElection

	// etcdElection is the longest wait for a candidate with the election timeout of k3s, which is 5 s.
	etcdElection = 10 * time.Second
)

// ErrLost is returned by Run when a held lease has expired or has another holder. The caller must stop
// writing.
var ErrLost = errors.New("leadership lost")

// ErrUnfinished is returned, possibly wrapped, by a Lead that leaves work in flight. The leases are
// then left to expire, as if the leader had died.
var ErrUnfinished = errors.New("work was left behind; the leases are not released")

// Lead is the leader's work. ctx ends on shutdown or when leadership is lost. held ends only with the
// leadership, and is for calls that a shutdown must not cancel.
type Lead func(ctx, held context.Context) error

// Config of an Elector.
type Config struct {
	// Client must be dedicated to leases, so that no other traffic delays a renewal.
	Client    kubernetes.Interface
	Namespace string
	// Leases are acquired in this order.
	Leases []string
	// Identity is random when empty: a restarted process must not believe that
	// it still holds what its predecessor held.
	Identity string
	Labels   map[string]string
	// Annotate may change the annotations of the first lease before each write. It is optional.
	Annotate func(*coordinationv1.Lease)

	LeaseDuration time.Duration
	RenewDeadline time.Duration
	RetryPeriod   time.Duration
	// SettleAfter is how long the calls of an earlier leader may still take effect.
	SettleAfter time.Duration
	// Clean is called after Lead has returned nil. It reports whether none of this leader's calls can
	// still take effect. Nil means true.
	Clean func() bool
	// Clock decides whether the lease is still held.
	Clock clock.PassiveClock
}

func (c *Config) complete() error {
	if c.Client == nil {
		return errors.New("leader: Config.Client is required")
	}
	if c.Namespace == "" || len(c.Leases) == 0 {
		return errors.New("leader: a namespace and at least one lease name are required")
	}
	// A Lease stores its duration in whole seconds.
	if c.LeaseDuration.Truncate(time.Second) <= c.RenewDeadline {
		return fmt.Errorf("leader: the lease duration %v, in whole seconds, must be longer than the renew deadline %v", c.LeaseDuration, c.RenewDeadline)
	}
	if float64(c.RenewDeadline) <= leaderelection.JitterFactor*float64(c.RetryPeriod) {
		return fmt.Errorf("leader: the renew deadline %v must be longer than %.1f times the retry period %v",
			c.RenewDeadline, leaderelection.JitterFactor, c.RetryPeriod)
	}
	if c.Identity == "" {
		c.Identity = uuid.New().String()
		if host, err := os.Hostname(); err == nil {
			c.Identity = host + "_" + c.Identity // shows which Pod leads
		}
	}
	if c.Clean == nil {
		c.Clean = func() bool { return true }
	}
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	return nil
}

// Elector acquires and renews the leases.
type Elector struct {
	cfg   Config
	locks []*watchedLock
	// lost gets the name of each lease that client-go no longer renews.
	lost chan string

	// leading is true from when all leases are acquired until the term ends.
	leading atomic.Bool
	// firstHeldSince is when the first lease was acquired; nil until then.
	firstHeldSince atomic.Pointer[time.Time]
}

// New validates cfg.
func New(cfg Config) (*Elector, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	e := &Elector{cfg: cfg, lost: make(chan string, len(cfg.Leases))}
	for _, name := range cfg.Leases {
		l := newWatchedLock(cfg, name)
		var err error
		if l.renewer, err = e.newRenewer(l); err != nil {
			return nil, fmt.Errorf("setting up election for lease %s: %w", name, err)
		}
		e.locks = append(e.locks, l)
	}
	return e, nil
}

// IsLeader reports whether every lease is held now: all were acquired, none was lost, and each was
// renewed within the renew deadline, counted from the start of the request. Other candidates wait for
// the longer lease duration; the difference is the margin for calls in flight.
func (e *Elector) IsLeader() bool {
	if !e.leading.Load() {
		return false
	}
	for _, l := range e.locks {
		if !l.freshWithin(e.cfg.RenewDeadline) {
			return false
		}
	}
	return true
}

// Waiting names the first unexpired lease of another process, and its holder. It is empty if there is
// none.
func (e *Elector) Waiting() string {
	for _, l := range e.locks {
		if holder := l.unexpiredHolder(); holder != "" {
			return fmt.Sprintf("lease %s/%s is held by %s", e.cfg.Namespace, l.name, holder)
		}
	}
	return ""
}

// Run acquires the leases in order and calls lead. It renews them until lead returns, even after ctx
// has ended, and then releases them unless lead returned ErrUnfinished. Call it once.
//
// Run returns lead's error, nil if ctx ended while it waited, an error for a permanent refusal such as
// missing RBAC, or ErrLost. After ErrLost, lead may still be running and no lease is released.
func (e *Elector) Run(ctx context.Context, lead Lead) error {
	renew, stop := context.WithCancel(context.WithoutCancel(ctx))
	var electors sync.WaitGroup
	defer electors.Wait()
	defer stop()

	for i, l := range e.locks {
		if i == 1 {
			if err := e.awaitReplaced(ctx); err != nil || ctx.Err() != nil {
				return err
			}
		}
		if err := e.acquire(ctx, e.locks[i:]); err != nil || !l.wasHeld() {
			return err
		}
		e.firstHeldSince.CompareAndSwap(nil, new(e.cfg.Clock.Now()))
		if err := e.startRenewing(renew, l, &electors); err != nil || ctx.Err() != nil {
			return err
		}
	}
	e.leading.Store(true)
	klog.FromContext(ctx).Info("Became the leader", "leases", e.cfg.Leases, "identity", e.cfg.Identity)
	return e.lead(ctx, lead)
}

// startRenewing passes an acquired lease to client-go, and waits for the first renewal: client-go
// releases only a lease that it has written.
func (e *Elector) startRenewing(ctx context.Context, l *watchedLock, wg *sync.WaitGroup) error {
	wg.Go(func() { l.renewer.Run(ctx) })
	select {
	case <-l.renewing:
		return nil
	case <-e.timers().After(e.cfg.RenewDeadline):
		return fmt.Errorf("%w: lease %s/%s was acquired, but not renewed", ErrLost, l.ns, l.name)
	}
}

// newRenewer prepares client-go's elector. This also exports leader_election_master_status, which a
// standby has too.
func (e *Elector) newRenewer(l *watchedLock) (*leaderelection.LeaderElector, error) {
	return leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: l, Name: l.name, ReleaseOnCancel: true,
		LeaseDuration: e.cfg.LeaseDuration, RenewDeadline: e.cfg.RenewDeadline, RetryPeriod: e.cfg.RetryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(l.renewing) },
			OnStoppedLeading: func() { e.lost <- l.name },
		},
	})
}

// timers is the configured clock, or the real one if that has no timers.
func (e *Elector) timers() clock.Clock {
	if timers, ok := e.cfg.Clock.(clock.Clock); ok {
		return timers
	}
	return clock.RealClock{}
}

// lead runs the caller's work until it ends or the leases are lost.
func (e *Elector) lead(ctx context.Context, work Lead) error {
	held, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	leading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	began := e.cfg.Clock.Now()
	e.setHandover(false)
	done := make(chan error, 1)
	go func() { done <- work(leading, held) }()
	expired := e.watchExpiry(held)
	var err error
	select {
	case err = <-done:
		earlierCallsEnded := e.Settled() || e.cfg.Clock.Since(began) >= e.cfg.SettleAfter
		clean := err == nil && e.cfg.Clean() && earlierCallsEnded
		e.setHandover(clean)
		e.end(errors.Is(err, ErrUnfinished))
		return err
	case name := <-e.lost:
		err = fmt.Errorf("%w: lease %s/%s", ErrLost, e.cfg.Namespace, name)
	case <-expired:
		err = fmt.Errorf("%w: no lease was renewed for %v", ErrLost, e.cfg.RenewDeadline)
	}
	if restored := e.locks[0].restore.err(); restored != nil {
		err = fmt.Errorf("%w: %w", ErrLost, restored)
	}

	// The work may be stuck in a call, and the process must stop acting now. Wait for neither the work nor
	// the API server.
	e.end(letLeasesExpire)
	stop(err)
	cancel(err)
	return err
}

// letLeasesExpire is a value of the argument keep of end.
const letLeasesExpire = true

// end ends the term. With keep the leases are left to expire instead of being released.
func (e *Elector) end(keep bool) {
	e.leading.Store(false)
	if !keep {
		return
	}
	for _, l := range e.locks {
		l.abandon()
	}
}

// watchExpiry closes the returned channel when a lease has not been renewed in
// time, whatever client-go's renewal loop is doing: it may be stuck in a
// request, or the process may have been stopped and continued.
func (e *Elector) watchExpiry(ctx context.Context) <-chan struct{} {
	expired := make(chan struct{})
	go func() {
		for {
			now := e.cfg.Clock.Now()
			next := now.Add(e.cfg.RenewDeadline)
			for _, l := range e.locks {
				if at := l.expiresAt(e.cfg.RenewDeadline); at.Before(next) {
					next = at
				}
			}
			if !next.After(now) {
				close(expired)
				return
			}
			timer := e.timers().NewTimer(max(next.Sub(now), time.Millisecond))
			select {
			case <-timer.C():
			case <-ctx.Done():
				timer.Stop()
				return
			}
		}
	}()
	return expired
}

var notInName = regexp.MustCompile("[^a-zA-Z0-9-]")

// SanitizeName turns a lock name into a Lease name as the upstream sidecars do: invalid characters
// become dashes, and an X follows a trailing dash.
func SanitizeName(name string) string {
	name = notInName.ReplaceAllString(name, "-")
	if len(name) > 0 && name[len(name)-1] == '-' {
		name += "X"
	}
	return name
}

// None replaces the Elector when leader election is off. It always leads.
type None struct{}

// IsLeader is always true.
func (None) IsLeader() bool { return true }

// Settled is always false: without a lease it is unknown how the previous process ended.
func (None) Settled() bool { return false }

// Waiting is always empty.
func (None) Waiting() string { return "" }

// Blockers is always empty.
func (None) Blockers() []Blocker { return nil }

// Run calls lead at once; its leadership never ends.
func (None) Run(ctx context.Context, lead Lead) error { return lead(ctx, context.WithoutCancel(ctx)) }
