package attach

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// Until the driver recovers, the status has the time of the last attempt.
func TestBackoffEndsAtRetryIntervalMax(t *testing.T) {
	for _, method := range []string{"publish", "unpublish"} {
		t.Run(method, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
			r.config = func(cfg *Config) { cfg.RetryIntervalMax = 50 * time.Second }
			r.test(t, func(t *testing.T) {
				var last time.Time
				r.driver.setFunc(func(called, _, nodeID string) behaviour {
					if called != method || nodeID != "id-n1" {
						return healthy
					}
					last = time.Now()
					return behaviour{err: &callError{13, volume.OutcomeUncertain, "status is reserved"}}
				})
				r.api.Add(va("va1", "a", "n1"))
				r.advance(time.Second / 2)
				waits := "va1"
				if method == "unpublish" {
					r.deleteVA("va1")
					r.api.Add(va("va2", "a", "n2"))
					waits = "va2"
				}
				r.advance(5 * time.Hour)
				e := r.va("va1").Status.AttachError
				if method == "unpublish" {
					e = r.va("va1").Status.DetachError
				}
				if e == nil || last.Sub(e.Time.Time).Abs() > time.Second {
					t.Errorf("the last attempt was at %v, the status has %v", last, e)
				}
				r.driver.set(healthy)
				r.advance(time.Minute)
				wantAttached(t, r, waits, true)
			})
		})
	}
}

// ea#337: our own status writes and those of others to managed fields do not
// defeat the backoff.
func TestEA337_BackoffHolds(t *testing.T) {
	r := newFixture(newFakeDriver(), rwo("a"), node("n1"))
	r.driver.set(behaviour{err: errTimeout, takes: time.Second}) // time passes without a backoff, too
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		for range 60 {
			r.advance(500 * time.Millisecond)
			fakeapi.Edit(r.api, "", "va", func(o *storagev1.VolumeAttachment) {
				o.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: r.driver.log()}}
			})
		}
		if n := r.driver.count("publish"); n < 3 || n > 6 {
			t.Errorf("%d publishes in 30 s, want 3 to 6", n)
		}
		r.driver.set(healthy)
		r.deleteVA("va")
		r.advance(time.Minute)
		wantGone(t, r, "va")
	})
}

// ea#761: detaches that hang do not keep an attach waiting.
func TestEA761_HangingDetachesDoNotStarveAttaches(t *testing.T) {
	objs := objects(node("n1"), rwo("fresh"))
	for _, n := range strings.Fields("a b c d e f g h i j k l m n o p q r s t") {
		objs = append(objs, rwo(n), va(n, n, "n1"))
	}
	r := newFixture(newFakeDriver(), objs)
	r.test(t, func(t *testing.T) {
		r.advance(time.Second)
		r.driver.setFor("unpublish", anyNode, behaviour{takes: time.Hour})
		for _, n := range strings.Fields("a b c d e f g h i j k l m n o p q r s t") {
			r.deleteVA(n)
		}
		r.advance(time.Second)
		if n, _ := r.c.queues.detach.Backlog(); n != 10 {
			t.Errorf("%d detaches wait, want 10: the workers' number less than all", n)
		}
		r.api.Add(va("fresh", "fresh", "n1"))
		r.advance(10 * time.Millisecond)
		wantAttached(t, r, "fresh", true)
		r.driver.set(healthy)
		r.advance(10 * time.Minute)
	})
}

// An attach retry does not wait behind detaches that keep hanging.
func TestEA761_HangingDetachesDoNotStarveRetries(t *testing.T) {
	const detaches = 100
	objs := objects(node("n1"), rwo("x"), manyAttachments(detaches))
	r := newFixture(newFakeDriver(), objs)
	r.test(t, func(t *testing.T) {
		r.advance(time.Minute)
		var failed atomic.Bool
		r.driver.setFunc(func(method, handle, _ string) behaviour {
			switch {
			case method == "unpublish":
				return behaviour{takes: time.Hour}
			case handle == "h-x" && !failed.Swap(true):
				return behaviour{err: errAborted}
			}
			return healthy
		})
		for i := range detaches {
			r.deleteVA(fmt.Sprint("va", i))
		}
		r.advance(10 * time.Minute) // all have failed
		r.api.Add(va("vax", "x", "n1"))
		r.advance(5 * time.Second)
		wantAttached(t, r, "vax", true)
		r.driver.set(healthy)
		r.advance(time.Hour)
	})
}

// EA706: a backlog appears in the metrics and the log.
func TestEA706_BacklogIsSeen(t *testing.T) {
	logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
	objs := objects(node("n1"), manyAttachments(200))
	r := newFixture(newFakeDriver(), objs)
	r.logger = logger
	r.config = func(cfg *Config) { cfg.Workers = 1 }
	r.driver.set(behaviour{effect: true, takes: time.Second})
	r.test(t, func(t *testing.T) {
		r.advance(100 * time.Second)
		if n, oldest := r.c.queues.attach.Backlog(); n < 90 || oldest < longWait {
			t.Errorf("%d wait, the oldest for %v", n, oldest)
		}
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		if n := strings.Count(log, "Work is backing up"); n < 1 || n > 3 || !strings.Contains(log, `lane="attach"`) {
			t.Errorf("reported %d times in the first 100 s:\n%s", n, log)
		}
		r.advance(10 * time.Minute)
		if n, _ := r.c.queues.attach.Backlog(); n != 0 {
			t.Errorf("%d still wait", n)
		}
	})
}

func TestRetriesDoNotStarveFreshWork(t *testing.T) {
	objs := objects(node("n1"), rwo("fresh"), rwo("late"), manyAttachments(20))
	r := newFixture(newFakeDriver(), objs)
	r.driver.setFunc(func(_, handle, _ string) behaviour {
		if strings.HasPrefix(handle, "h-a") {
			return behaviour{takes: time.Hour}
		}
		return healthy
	})
	r.test(t, func(t *testing.T) {
		r.advance(5 * time.Minute) // by now all of them have failed
		for range 50 {
			r.api.Add(va("fresh", "fresh", "n1"))
			r.advance(10 * time.Millisecond)
			wantAttached(t, r, "fresh", true)
			r.deleteVA("fresh")
			r.advance(7 * time.Second)
			wantGone(t, r, "fresh")
		}
		if r.driver.count("publish") < 100 {
			t.Error("hanging calls are not retried")
		}
		r.driver.set(healthy)
		r.advance(10 * time.Minute)
		for i := range 20 {
			wantAttached(t, r, fmt.Sprint("va", i), true)
		}
	})
}
