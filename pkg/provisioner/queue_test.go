package provisioner

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/klog/v2"
	"k8s.io/klog/v2/textlogger"
	"k8s.io/utils/clock"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
)

// testQueue is a queue whose worker hands each key to the test.
type testQueue struct {
	*queue
	work chan func(key string)
}

func newTestQueue(t *testing.T, delay func(int) time.Duration) testQueue {
	q := testQueue{newQueue("", clock.RealClock{}, delay), make(chan func(string))}
	q.Start()
	t.Cleanup(func() { q.ShutDown(); close(q.work) })
	go func() {
		for key := range q.Items(t.Context()) {
			work := <-q.work
			q.keys.update(key, func(s *keyState) { s.changed = false })
			if work != nil {
				work(key)
			}
		}
	}()
	return q
}

// serve calls work, which may be nil, for the keys that are due, and returns their number.
func (q testQueue) serve(work func(key string)) (n int) {
	for ; ; n++ {
		synctest.Wait()
		select {
		case q.work <- work:
		default:
			return n
		}
	}
}

func TestWhatEndsABackoff(t *testing.T) {
	constant := func(int) time.Duration { return time.Minute }
	fails := func(q testQueue) func(string) { return func(key string) { q.backOff(key, 0) } }
	for name, c := range map[string]struct {
		// step is done in the middle of the backoff of a key.
		step func(q testQueue)
		// soon and late are how often it is handed out after that, and after the
		// backoff.
		soon, late int
	}{
		"nothing: its time comes":             {step: func(testQueue) {}, late: 1},
		"add does not shorten it":             {step: func(q testQueue) { q.Add("a") }, late: 1},
		"a change ends it":                    {step: func(q testQueue) { q.addChanged("a") }, soon: 1, late: 1},
		"after a reset the timer still fires": {step: func(q testQueue) { q.addChanged("a"); q.reset("a") }, soon: 1, late: 1},
		"AddAfter does not shorten it":        {step: func(q testQueue) { q.AddAfter("a", 0) }, late: 1},
		"requeueAfter replaces it":            {step: func(q testQueue) { q.requeueAfter("a", time.Second) }, late: 1},
	} {
		runInBubble(t, name, func(t *testing.T) {
			q := newTestQueue(t, constant)
			q.Add("a")
			if n := q.serve(fails(q)); n != 1 {
				t.Fatalf("handed out %d times", n)
			}
			time.Sleep(30 * time.Second)
			c.step(q)
			if n := q.serve(nil); n != c.soon {
				t.Errorf("handed out %d times within the backoff, want %d", n, c.soon)
			}
			time.Sleep(time.Minute)
			if n := q.serve(nil); n != c.late {
				t.Errorf("handed out %d times after the backoff, want %d", n, c.late)
			}
		})
	}
}

func TestChangeDuringReconcileSkipsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue(t, func(int) time.Duration { return time.Hour })
		q.Add("a")
		n := 0
		served := q.serve(func(key string) {
			if n++; n == 1 {
				q.addChanged(key)
				if d := q.backOff(key, time.Hour); d != 0 {
					t.Errorf("pause %v", d)
				}
			}
		})
		if served != 2 || q.Failures("a") != 0 {
			t.Errorf("handed out %d times, failed %d times", served, q.Failures("a"))
		}
	})
}

func TestOldTimerDoesNotEndNewBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		q := newTestQueue(t, func(int) time.Duration { return time.Minute })
		q.Add("a")
		q.serve(func(key string) { q.backOff(key, 0) })
		q.addChanged("a")
		q.serve(func(key string) { q.backOff(key, time.Hour) })
		for time.Since(start) < time.Hour {
			if n := q.serve(nil); n > 0 {
				t.Fatalf("handed out after %v", time.Since(start))
			}
			time.Sleep(time.Minute)
		}
		if n := q.serve(nil); n != 1 {
			t.Errorf("handed out %d times after the longer backoff", n)
		}
	})
}

func TestBackoffJitterAndMinimum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		unit := time.Duration(rapid.Int64Range(1, int64(time.Hour)).Draw(t, "unit"))
		least := time.Duration(rapid.Int64Range(0, int64(2*time.Hour)).Draw(t, "least"))
		q := newQueue("", clock.RealClock{}, func(failures int) time.Duration { return time.Duration(failures) * unit })
		for failures := 1; failures < 40; failures++ {
			d, want := q.backOff("a", least), q.delay(failures)
			if d < max(want, least) || d > max(time.Duration(float64(want)*(1+jitter)), least) || q.Failures("a") != failures {
				t.Fatalf("delay %d is %v, want %v plus jitter, and at least %v", failures, d, want, least)
			}
		}
	})
}

// No key is lost, and none is served during its backoff unless it has changed.
func TestQueueIsFair(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		steps := rapid.SliceOfN(rapid.SampledFrom([]string{"add", "fail", "change", "change and fail", "change and be refused"}), 1, 40).Draw(rt, "steps")
		naps := rapid.SliceOfN(rapid.IntRange(0, 90), len(steps), len(steps)).Draw(rt, "naps")
		fault := ""
		synctest.Test(t, func(t *testing.T) { fault = playQueue(t, steps, naps) })
		if fault != "" {
			rt.Fatal(fault)
		}
	})
}

// playQueue applies steps to one key, sleeps naps seconds after each, and returns any violation.
func playQueue(t *testing.T, steps []string, naps []int) (fault string) {
	q := newTestQueue(t, func(n int) time.Duration { return backoff.Exponential(10*time.Second, time.Minute, n) })
	var due time.Time // zero: there is no backoff
	serve := func(fails bool, least time.Duration) {
		q.serve(func(key string) {
			if time.Now().Before(due) {
				fault = fmt.Sprintf("handed out %v before its time", time.Until(due))
			}
			due = time.Time{}
			if fails {
				fails = false
				due = time.Now().Add(q.backOff(key, least))
			}
		})
		if !due.IsZero() && !time.Now().Before(due) {
			fault = fmt.Sprintf("not handed out %v after its time", time.Since(due))
		}
	}
	for i, step := range steps {
		if strings.HasPrefix(step, "change") {
			q.addChanged("a")
			due = time.Time{}
		} else {
			q.Add("a")
		}
		switch step {
		case "fail", "change and fail":
			serve(true, 0)
		case "change and be refused":
			serve(true, 2*time.Minute)
		default:
			serve(false, 0)
		}
		for range naps[i] {
			time.Sleep(time.Second)
			serve(false, 0)
		}
	}
	time.Sleep(10 * time.Minute)
	serve(false, 0)
	return fault
}

func TestLongErrorIsCutInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		ctx := klog.NewContext(t.Context(), textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(&log))))
		f := newFixture(t, setup{stub: &stub{}, noResync: true})
		f.ctrl.process(ctx, f.ctrl.claimQueue, "uid", func(context.Context, string) error { return errors.New(strings.Repeat("x", 250_000)) })
		if log.Len() < maxLogged || log.Len() > 2*maxLogged {
			t.Errorf("the log has %d bytes", log.Len())
		}
	})
}
