package leader

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	clocktesting "k8s.io/utils/clock/testing"
)

// hang blocks a request until it is cancelled.
func hang(ctx context.Context, _, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func fail(context.Context, string, string) error { return errors.New("no route to host") }

// Whatever client-go's loop does, IsLeader is false one deadline after the last successful renewal
// began.
func TestIsLeaderEndsWithTheDeadline(t *testing.T) {
	for name, hook := range map[string]func(context.Context, string, string) error{
		"renewals fail": fail,
		"renewals hang": hang,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newServer().start(t, "me", "a", "b")
				<-r.leads
				synctest.Sleep(7 * time.Second) // renewed at 6s
				r.link.on(hook)
				time.Sleep(deadline - time.Second - time.Millisecond)
				if !r.IsLeader() {
					t.Error("IsLeader() = false before the deadline")
				}
				time.Sleep(2 * time.Millisecond)
				if r.IsLeader() {
					t.Error("IsLeader() = true after the deadline")
				}
				if err := <-r.done; !errors.Is(err, ErrLost) {
					t.Errorf("Run() = %v, want ErrLost", err)
				}
				r.stop()
			})
		})
	}
}

// A renewal counts from its start: the server may have stored it just then.
func TestSlowRenewalCountsFromItsStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newServer().start(t, "me", "a")
		<-r.leads
		time.Sleep(time.Second)
		slow := make(chan time.Time, 1)
		r.link.on(func(ctx context.Context, verb, _ string) error {
			if verb != "update" {
				return fail(ctx, "", "")
			}
			select {
			case slow <- time.Now():
				time.Sleep(5 * time.Second)
				return nil // the one slow renewal
			default:
				return errors.New("no route to host")
			}
		})
		if err := <-r.done; !errors.Is(err, ErrLost) {
			t.Errorf("Run() = %v, want ErrLost", err)
		}
		if lasted := time.Since(<-slow); lasted != deadline {
			t.Errorf("led for %v from the start of the last renewal, want %v", lasted, deadline)
		}
		r.stop()
	})
}

// While etcd has no leader, it drops each write, and a read waits for the election.
func TestLeaderOutlastsAnElectionOfEtcd(t *testing.T) {
	for _, election := range []time.Duration{time.Second, 5 * time.Second, 7 * time.Second, etcdElection} {
		for _, sinceRenewal := range []time.Duration{time.Millisecond, DefaultRetryPeriod / 2, DefaultRetryPeriod - time.Millisecond} {
			t.Run(fmt.Sprintf("%v, from %v after a renewal", election, sinceRenewal), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := newServer()
					cfg := config(&link{server: s}, "me", "a", "b")
					cfg.LeaseDuration, cfg.RenewDeadline, cfg.RetryPeriod = DefaultLeaseDuration, DefaultRenewDeadline, DefaultRetryPeriod
					r := s.startWith(t, cfg, awaitEnd)
					<-r.leads

					time.Sleep(3*DefaultRetryPeriod + sinceRenewal)
					r.link.on(electUntil(time.Now().Add(election), cfg.RenewDeadline/2))
					time.Sleep(election + DefaultLeaseDuration)

					if err := r.end(); err != nil {
						t.Errorf("Run() = %v, want that it led until its shutdown", err)
					}
				})
			})
		}
	}
}

// electUntil returns the hook of a server whose etcd has no leader until the given time.
func electUntil(elected time.Time, requestTimeout time.Duration) func(context.Context, string, string) error {
	return func(ctx context.Context, verb, _ string) error {
		if !time.Now().Before(elected) {
			return nil
		}

		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if verb != "get" {
			return hang(ctx, "", "")
		}

		select {
		case <-time.After(time.Until(elected)):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestLostReturnsAtOnceWhateverHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		stuck := make(chan struct{})
		r := s.startWith(t, config(&link{server: s}, "me", "a", "b"), func(context.Context) error {
			<-stuck // a call that ignores its context
			return nil
		})
		<-r.leads
		synctest.Wait()
		began := time.Now()
		r.link.on(hang)
		err := <-r.done
		if !errors.Is(err, ErrLost) {
			t.Errorf("Run() = %v, want ErrLost", err)
		}
		if took := time.Since(began); took > deadline {
			t.Errorf("Run() returned after %v, want %v", took, deadline)
		}
		for _, ctx := range []context.Context{r.leading, r.held} {
			if ctx.Err() == nil || !errors.Is(context.Cause(ctx), ErrLost) {
				t.Errorf("a context of the work has ended by %v, want ErrLost", context.Cause(ctx))
			}
		}
		// The work may still be acting: the others must wait for the lease to run out.
		if s.holder("a") != "me" || s.holder("b") != "me" {
			t.Errorf("a is held by %q, b by %q; want that no lease was released", s.holder("a"), s.holder("b"))
		}
		close(stuck)
		r.stop()
	})
}

func TestOneOfSeveralLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newServer().start(t, "me", "a", "b")
		<-r.leads
		r.link.on(func(ctx context.Context, verb, name string) error {
			if name == "b" {
				return fail(ctx, verb, name)
			}
			return nil
		})
		if err := <-r.done; !errors.Is(err, ErrLost) || r.IsLeader() {
			t.Errorf("Run() = %v, IsLeader() = %v; want ErrLost and false", err, r.IsLeader())
		}
		r.stop()
	})
}

// Calls in flight are cancelled when the lease expires, even during a drain.
func TestLostDuringADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		stuck := make(chan struct{})
		r := s.startWith(t, config(&link{server: s}, "me", "a"), func(context.Context) error {
			<-stuck
			return nil
		})
		<-r.leads
		synctest.Wait()
		r.stop()
		synctest.Wait()
		if r.held.Err() != nil {
			t.Fatal("the leadership ended with the stop")
		}
		began := time.Now()
		r.link.on(hang)
		if err := <-r.done; !errors.Is(err, ErrLost) || !errors.Is(context.Cause(r.held), ErrLost) {
			t.Errorf("Run() = %v, the leadership ended by %v; want ErrLost", err, context.Cause(r.held))
		}
		if took := time.Since(began); took > deadline {
			t.Errorf("Run() returned after %v, want %v", took, deadline)
		}
		close(stuck)
	})
}

// A resumed process must not touch a lease that has a new holder. client-go would release it based on a
// stale read.
func TestPausedLeaderWritesNothingMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		r := s.start(t, "me", "a")
		<-r.leads
		resumed := make(chan struct{})
		r.link.on(func(context.Context, string, string) error { <-resumed; return nil })
		time.Sleep(deadline - retry)
		s.give("a", "other", 15)
		before := len(s.log())
		time.Sleep(time.Minute)
		r.link.on(nil)
		close(resumed)
		if err := <-r.done; !errors.Is(err, ErrLost) {
			t.Errorf("Run() = %v, want ErrLost", err)
		}
		time.Sleep(time.Minute)
		if got := s.holder("a"); got != "other" {
			t.Errorf("the lease is held by %q, want that other keeps it", got)
		}
		if after := len(s.log()); after != before {
			t.Errorf("%d writes after the lease was lost: %v", after-before, s.log())
		}
		r.stop()
	})
}

// Even if the lease is free again, another process may have led in between.
func TestLostLeaseIsNotReacquired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		cfg := config(&link{server: s}, "me", "a")
		if err := cfg.complete(); err != nil {
			t.Fatal(err)
		}
		l := newWatchedLock(cfg, "a")
		s.give("a", "", 1)
		rec, _, err := l.Get(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		rec.HolderIdentity = "me"
		if err := l.Update(t.Context(), *rec); err != nil {
			t.Fatal(err)
		}
		time.Sleep(deadline)
		s.give("a", "", 1)
		if _, _, err := l.Get(t.Context()); !errors.Is(err, ErrLost) {
			t.Errorf("Get() = %v after the lease ran out, want ErrLost", err)
		}
		if err := l.Update(t.Context(), *rec); !errors.Is(err, ErrLost) || s.holder("a") != "" {
			t.Errorf("Update() = %v and the lease is held by %q; want ErrLost and no holder", err, s.holder("a"))
		}
	})
}

func TestStolenLeaseIsNotReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		r := s.start(t, "me", "a")
		<-r.leads
		synctest.Wait()
		s.give("a", "thief", 15)
		if err := r.end(); err != nil {
			t.Errorf("Run() = %v, want nil", err)
		}
		if got := s.holder("a"); got != "thief" {
			t.Errorf("the lease is held by %q, want thief", got)
		}
	})
}

func TestFirstLostWhileWaitingForTheSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.give("b", "other", 3600)
		r := s.start(t, "me", "a", "b")
		time.Sleep(5 * time.Second)
		r.link.on(func(ctx context.Context, verb, name string) error {
			if name == "a" {
				return fail(ctx, verb, name)
			}
			return nil
		})
		if err := <-r.done; !errors.Is(err, ErrLost) || r.isLeading() {
			t.Errorf("Run() = %v, led: %v; want ErrLost and false", err, r.isLeading())
		}
		r.stop()
	})
}

// After SIGCONT, IsLeader may run before any election goroutine, so the clock alone must decide.
func TestIsLeaderDependsOnlyOnTheClock(t *testing.T) {
	clk := clocktesting.NewFakePassiveClock(time.Unix(1000, 0))
	cfg := config(&link{server: newServer()}, "me", "a", "b")
	cfg.Clock = clk
	e, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	e.leading.Store(true)
	for _, l := range e.locks {
		l.held, l.renewed = true, clk.Now()
	}
	clk.SetTime(clk.Now().Add(deadline - time.Millisecond))
	if !e.IsLeader() {
		t.Error("IsLeader() = false before the deadline")
	}
	e.locks[0].renewed = clk.Now()
	clk.SetTime(clk.Now().Add(time.Millisecond))
	if e.IsLeader() {
		t.Error("IsLeader() = true though one lease was not renewed within the deadline")
	}
}
