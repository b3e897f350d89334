package capacity

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// base1161, topolvm/issues/1201, T20 and T21: hundreds of items are polled each second, while GetCapacity
// takes 100 ms and fails every other time. The queue is bounded by the number of items, and each item has one
// object and one call at a time (fakeDriver checks that).
func TestQueueIsBoundedWithASlowDriver(t *testing.T) {
	for threads, segments := range map[int]int{1: 150, 8: 100} {
		t.Run(fmt.Sprint(threads, " threads"), func(t *testing.T) {
			bubble(t, func(r *fixture) {
				const storageClasses = 5
				items := segments * storageClasses
				r.tune = func(cfg *Config) {
					cfg.Threads, cfg.PollInterval, cfg.RetryIntervalMax = threads, time.Second, time.Minute
				}
				var zones []string
				for i := range segments {
					zones = append(zones, fmt.Sprintf("zone=%d", i))
				}
				r.segments.set(nil, zones...)
				for i := range storageClasses {
					r.class(fmt.Sprintf("c%d", i), nil)
				}
				var instant atomic.Bool
				r.driver.answer = func(_ context.Context, _, _ string, n int) (*csi.GetCapacityResponse, error) {
					if !instant.Load() {
						time.Sleep(100 * time.Millisecond)
					}
					if n%2 == 1 {
						return nil, errDriver
					}
					return &csi.GetCapacityResponse{AvailableCapacity: 1000}, nil
				}
				r.start()
				longest := 0
				// overload lets the queue fill up, and then measures it: an instant driver drains it before any item is due again.
				overload := func(seconds int) {
					for range seconds {
						r.advance(time.Second)
						if n := len(r.c.queue.Failed()); n > items {
							t.Fatalf("%d items in backoff", n)
						}
					}
					before := r.driver.totalCalls()
					instant.Store(true)
					r.advance(100 * time.Millisecond)
					instant.Store(false)
					longest = max(longest, r.driver.totalCalls()-before)
				}
				overload(600 * segments / 500)
				r.segments.set(nil, zones...) // as a resync would
				for i := range storageClasses {
					r.c.Refresh(fmt.Sprintf("c%d", i), nil)
				}
				overload(600 * segments / 500)
				t.Logf("%d items, the queue was %d long at most, %d calls, %d at once", items, longest, r.driver.totalCalls(), r.driver.most)
				if longest > items {
					t.Errorf("the queue was %d long, of %d items", longest, items)
				}
				if longest < items/2 {
					t.Errorf("the queue was %d long at most: the driver kept up", longest)
				}
				if r.driver.most > threads {
					t.Errorf("%d calls at once", r.driver.most)
				}
				seen := map[item]int{}
				for _, obj := range r.objects() {
					seen[itemOf(obj)]++
				}
				if len(seen) != items {
					t.Errorf("%d items have an object", len(seen))
				}
				for it, n := range seen {
					if n != 1 {
						t.Errorf("%v has %d objects", it, n)
					}
				}
				if n := r.count("create"); n != items {
					t.Errorf("%d creates", n)
				}
			})
		})
	}
}

func TestRefreshPollsOnlyAffectedItems(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.PollInterval = 10000 * time.Hour }
		r.segments.set(nil, "zone=a", "zone=b")
		r.class("one", nil)
		r.class("two", nil)
		r.start()
		r.c.Refresh("unknown", nil)
		r.advance(time.Second)
		asked := func(what string, do func(), want ...string) {
			t.Helper()
			r.advance(2 * time.Second)
			before := map[string]int{}
			all := []string{"zone=a one", "zone=a two", "zone=b one", "zone=b two"}
			for _, key := range all {
				before[key] = r.driver.called(key)
			}
			do()
			r.advance(10 * time.Millisecond)
			got := []string(nil)
			for _, key := range all {
				if r.driver.called(key) > before[key] {
					got = append(got, key)
				}
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s: %s", what, diff)
			}
		}
		asked("a volume in zone a, of whatever class", func() { r.c.Refresh("one", zone("a")) }, "zone=a one", "zone=a two")
		asked("a volume anywhere of class two", func() { r.c.Refresh("two", nil) }, "zone=a two", "zone=b two")
		asked("a volume in a segment that the driver has not", func() { r.c.Refresh("one", zone("x")) })
		asked("a volume of a class without objects", func() { r.c.Refresh("x", &v1.VolumeNodeAffinity{}) })
	})
}

func TestRefreshesAreRateLimited(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.PollInterval = time.Hour }
		r.start()
		r.advance(time.Second)
		before := r.driver.called("zone=a c")
		for range 1000 {
			r.c.Refresh("c", zone("a"))
			r.advance(10 * time.Millisecond)
		}
		r.advance(2 * time.Second)
		if n := r.driver.called("zone=a c") - before; n < 10 || n > 12 {
			t.Errorf("%d polls for 1000 volumes in 10 seconds", n)
		}
	})
}

func TestRefreshRespectsBackoff(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.driver.answer = func(context.Context, string, string, int) (*csi.GetCapacityResponse, error) { return nil, errDriver }
		r.start()
		for range 600 {
			r.c.Refresh("c", nil)
			r.advance(time.Second)
		}
		if n := r.driver.called("zone=a c"); n > 13 {
			t.Errorf("%d polls in ten minutes, each of which failed", n)
		}
	})
}

func TestRefreshOutsideRunHasNoEffect(t *testing.T) {
	bubble(t, func(r *fixture) {
		cfg, factory := r.config()
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		c.Refresh("c", nil)
		factory.Shutdown()
		r.registry = nil
		r.segments.set(nil, "zone=a")
		r.class("c", nil)
		r.tune = func(cfg *Config) { cfg.Registry, cfg.PollInterval = nil, 10000*time.Hour }
		r.start()
		r.stop()
		r.c.Refresh("c", nil)
		r.advance(time.Minute)
		if n := r.driver.totalCalls(); n != 1 {
			t.Errorf("asked %d times", n)
		}
	})
}

// All items start together, but must not be polled together.
func TestPollsAreSpread(t *testing.T) {
	bubble(t, func(r *fixture) {
		var zones []string
		for i := range 300 {
			zones = append(zones, fmt.Sprintf("zone=%d", i))
		}
		r.segments.set(nil, zones...)
		r.class("c", nil)
		r.start()
		r.advance(5 * time.Minute)
		perSecond := map[int]int{}
		began := time.Time{}
		for _, times := range r.driver.times {
			if began.IsZero() {
				began = times[0]
			}
			if len(times) < 4 || len(times) > 8 {
				t.Errorf("%d polls in five minutes", len(times))
			}
			for _, at := range times[1:] {
				perSecond[int(at.Sub(began).Seconds())]++
			}
		}
		for second, n := range perSecond {
			if n > 30 { // 5 on average
				t.Errorf("%d polls in second %d", n, second)
			}
		}
	})
}
