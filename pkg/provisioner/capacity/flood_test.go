package capacity

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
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
				for _, obj := range r.api.objects() {
					seen[itemOf(&obj)]++
				}
				if len(seen) != items {
					t.Errorf("%d items have an object", len(seen))
				}
				for it, n := range seen {
					if n != 1 {
						t.Errorf("%v has %d objects", it, n)
					}
				}
				if n := r.api.count("create"); n != items {
					t.Errorf("%d creates", n)
				}
			})
		})
	}
}
