package attach

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// drained calls Drain and returns how long Run took to return.
func (r *fixture) drained() time.Duration {
	began := time.Now()
	r.c.Drain()
	<-r.c.stopped
	return time.Since(began)
}

func TestDrainLetsAPublishEnd(t *testing.T) {
	r := newFixture(newFakeDriver("h-a", "h-b", "h-c"), rwo("a"), rwo("b"), rwo("c"), node("n1"))
	r.config = func(cfg *Config) { cfg.Workers = 1 }
	r.driver.setFor("publish", anyNode, behaviour{effect: true, takes: 5 * time.Second})
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.api.Add(va("va2", "b", "n1")) // waits for the one worker
		r.advance(time.Second)
		r.c.Drain()
		r.api.Add(va("va3", "c", "n1"))
		if took := r.drained(); took != 3*time.Second {
			t.Errorf("Run returned %v after Drain, want the rest of the call, 3s", took)
		}
		wantAttached(t, r, "va1", true)
		for _, name := range []string{"va2", "va3"} {
			if a := wantAttached(t, r, name, false); len(a.Finalizers) > 0 {
				t.Errorf("%s has an intent: the next leader would hold off for it", name)
			}
		}
		wantCalls(t, r, "publish h-a id-n1")
	})
}

func TestDrainLetsAnUnpublishEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
		r.driver.setFor("unpublish", anyNode, behaviour{effect: true, takes: 5 * time.Second})
		r.run(t, func(t *testing.T) {
			r.attach("va1", "a", "n1")
			r.api.Add(va("va2", "a", "n2"))
			r.deleteVA("va1")
			r.advance(time.Second)
			r.drained()
			wantGone(t, r, "va1")
			wantAttached(t, r, "va2", false)
			wantCalls(t, r, "publish h-a id-n1", "unpublish h-a id-n1")
		})
		// The next leader finds nothing uncertain.
		r.run(t, func(t *testing.T) {
			r.advance(time.Second)
			wantAttached(t, r, "va2", true)
		})
	})
}

func TestDrainShowsTheErrorOfTheCall(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.driver.set(behaviour{err: errRefused, takes: 5 * time.Second})
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.drained()
		if a := wantAttached(t, r, "va", false); a.Status.AttachError == nil {
			t.Error("the status lacks the call's error")
		}
		wantCalls(t, r, "publish h-a id-n1")
	})
}

// A drain that takes too long, or a lost lease: Run's context ends.
func TestEndOfTheContextCutsADrainShort(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.driver.set(behaviour{effect: true, takes: 10 * time.Second})
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		r.c.Drain()
		began := time.Now()
		r.stop()
		if took := time.Since(began); took != 0 {
			t.Errorf("Run returned %v after its context ended, want at once", took)
		}
		wantAttached(t, r, "va", false)
		if e := r.c.ledger.entry(volume.Key{Handle: "h-a", Node: "n1"}); e.state() != Uncertain {
			t.Errorf("the volume is %s after a call that was broken off, want Uncertain", e.state())
		}
		r.start() // for the fixture to stop
	})
}

// Cancelling the call along with its caller would leave the volume uncertain.
func TestFenceOutlivesItsCaller(t *testing.T) {
	r := newFixture(newFakeDriver("h-a", "h-b"), rwo("a"), rwo("b"), node("n1"))
	r.driver.setFor("unpublish", anyNode, behaviour{effect: true, takes: 5 * time.Second})
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va1", "a", "n1"))
		r.attach("va2", "b", "n1")
		r.addFenceRecord("va1")
		r.addFenceRecord("va2")
		ctx, cancel := context.WithCancel(t.Context())
		fenced := make(chan error, 1)
		go func() { fenced <- r.c.Fence(ctx, r.va("va1")) }()
		r.advance(time.Second)
		cancel()
		if err := r.c.Fence(ctx, r.va("va2")); !errors.Is(err, context.Canceled) {
			t.Errorf("Fence() = %v for a caller that has given up, want that no call is begun", err)
		}
		if took := r.drained(); took != 4*time.Second {
			t.Errorf("Run returned %v after Drain, want the rest of the fence, 4s", took)
		}
		if err := <-fenced; err != nil {
			t.Errorf("Fence() = %v, want the driver's answer", err)
		}
		if r.driver.has("h-a", "id-n1") || r.driver.count("unpublish") != 1 {
			t.Errorf("calls: %s", r.driver.log())
		}
		if err := r.fence("va2"); err == nil {
			t.Error("a fence succeeds after the end")
		}
	})
}

func TestFenceIsRefusedDuringADrain(t *testing.T) {
	r := newFixture(newFakeDriver("h-a", "h-b"), rwo("a"), rwo("b"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.attach("va1", "a", "n1")
		r.driver.setFor("publish", anyNode, behaviour{effect: true, takes: 5 * time.Second})
		r.attach("va2", "b", "n1")
		r.addFenceRecord("va1")
		r.c.Drain()
		if err := r.fence("va1"); !errors.Is(err, errDraining) {
			t.Errorf("Fence() = %v, want errDraining", err)
		}
		wantPublished(t, r, "h-a", "id-n1", true)
	})
}

func TestDrainBeforeTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, begun := range []bool{false, true} {
			api := fakeapi.New()
			c, err := New(Config{DriverName: testDriver, Driver: newFakeDriver(), Client: api, Informers: fakeapi.NewInformers(api)})
			must(err)
			if !begun {
				c.Drain()
			}
			done := make(chan error, 1)
			go func() { done <- c.Run(t.Context()) }() // the informers never sync
			if begun {
				time.Sleep(time.Minute)
				c.Drain()
			}
			if err := <-done; err != nil {
				t.Errorf("Run() = %v", err)
			}
			c.Drain()
		}
	})
}

// lead runs one replica under a real election, and returns what SIGTERM does to it.
func (r *fixture) lead(leases *fake.Clientset, identity string) (sigterm func()) {
	var c *Controller
	e, err := leader.New(leader.Config{
		Client: leases, Namespace: "ns", Leases: []string{"ha-sidecar"}, Identity: identity,
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		SettleAfter: 15 * time.Second, Clean: func() bool { return c.Clean() },
	})
	must(err)
	factory := fakeapi.NewInformers(r.api)
	c, err = New(Config{
		DriverName: testDriver, Driver: r.driver, Client: r.api, Informers: factory, HoldOff: 15 * time.Second,
		IsLeader: e.IsLeader, Settled: e.Settled,
	})
	must(err)
	ctx, cancel := context.WithCancel(context.Background())
	factory.Start(ctx.Done())
	done := make(chan error, 1)
	go func() {
		done <- e.Run(ctx, func(ctx, held context.Context) error {
			defer context.AfterFunc(ctx, c.Drain)()
			return c.Run(held)
		})
	}()
	return func() {
		cancel()
		must(<-done)
		factory.Shutdown()
	}
}

// An unanswered call may continue in the storage system, so the next leader must still wait.
func TestDrainThatLeavesACallBehind(t *testing.T) {
	for name, tc := range map[string]struct {
		answer behaviour
		lands  time.Duration // after the call began
		waits  bool
	}{
		"the driver's container ends too": {behaviour{err: &callError{codes.Unavailable, volume.OutcomeUncertain, "error reading from server: EOF"}, takes: time.Second}, 10 * time.Second, true},
		"the driver is slow":              {behaviour{err: errTimeout, takes: time.Hour}, 20 * time.Second, true},
		"the driver answers":              {behaviour{takes: time.Second}, time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
				leases := fake.NewClientset()
				sigterm := r.lead(leases, "one")
				r.advance(time.Minute)
				r.driver.set(tc.answer)
				r.api.Add(va("va1", "a", "n1"))
				time.AfterFunc(tc.lands, func() { r.driver.alter("publish", "h-a", "id-n1") })
				r.advance(500 * time.Millisecond)
				sigterm()
				r.driver.set(healthy)
				r.deleteVA("va1")
				r.api.Add(va("va2", "a", "n2"))
				sigterm = r.lead(leases, "two")
				r.advance(5 * time.Second)
				wantAttached(t, r, "va2", !tc.waits)
				r.advance(time.Minute)
				wantAttached(t, r, "va2", true)
				sigterm()
				if err := r.driver.check(); err != nil {
					t.Errorf("%v\n%s", err, r.driver.log())
				}
			})
		})
	}
}
