package controlloop

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	coreinformers "k8s.io/client-go/informers/core/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var errFailed = errors.New("failed")

func newLoop() *Loop {
	return New(Config{Workers: 2, RetryIntervalStart: time.Minute, RetryIntervalMax: 4 * time.Minute})
}

// start runs a loop until ctx ends or stop is closed. The result is closed when Run has returned.
func start(ctx context.Context, t *testing.T, l *Loop, stop <-chan struct{}, reconcile func(context.Context, string) error) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := l.Run(klog.NewContext(ctx, logr.Discard()), stop, reconcile); err != nil {
			t.Error(err)
		}
	}()
	synctest.Wait()
	return done
}

func TestWhenAKeyIsReconciledAgain(t *testing.T) {
	conflict := apierrors.NewConflict(v1.Resource("pods"), "key", errFailed)
	result := func(err error) func(*Loop) error { return func(*Loop) error { return err } }
	added := func(err error) func(*Loop) error { return func(l *Loop) error { l.Add("key"); return err } }
	woken := func(err error) func(*Loop) error { return func(l *Loop) error { l.Wake("key"); return err } }
	failure, wait := result(errFailed), result(After(time.Hour, nil))
	for name, c := range map[string]struct {
		// After these steps the reconcile succeeds.
		steps []func(*Loop) error
		// minutes are the delays before the reconciles that follow, each within a fifth.
		minutes []int
	}{
		"success":                  {},
		"failures":                 {[]func(*Loop) error{failure, failure, failure, failure}, []int{1, 2, 4, 4}},
		"a panic":                  {[]func(*Loop) error{func(*Loop) error { panic("bad input") }}, []int{1}},
		"a wait":                   {[]func(*Loop) error{wait}, []int{60}},
		"added during a failure":   {[]func(*Loop) error{added(errFailed)}, []int{1}},
		"added during a wait":      {[]func(*Loop) error{added(After(time.Hour, errFailed))}, []int{60}},
		"woken during a failure":   {[]func(*Loop) error{failure, woken(errFailed), failure}, []int{1, 0, 1}},
		"woken during a wait":      {[]func(*Loop) error{woken(After(time.Hour, nil))}, []int{0}},
		"conflicts":                {[]func(*Loop) error{result(conflict), result(conflict)}, []int{1, 1}},
		"a conflict and its event": {[]func(*Loop) error{added(conflict), wait}, []int{0, 60}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLoop()
				var times []time.Time
				start(t.Context(), t, l, nil, func(context.Context, string) error {
					if times = append(times, time.Now()); len(times) > len(c.steps) {
						return nil
					}
					return c.steps[len(times)-1](l)
				})
				l.Add("key")
				synctest.Sleep(24 * time.Hour)
				var delays []time.Duration
				for i := range times[1:] {
					delays = append(delays, times[i+1].Sub(times[i]))
				}
				if !slices.EqualFunc(delays, c.minutes, func(got time.Duration, want int) bool {
					return math.Abs(got.Minutes()-float64(want)) <= float64(want)/5
				}) {
					t.Errorf("delays %v, want minutes %d", delays, c.minutes)
				}
				if len(l.Waiting()) > 0 || len(l.woken) > 0 {
					t.Errorf("left waiting: %v, woken: %v", l.Waiting(), l.woken)
				}
			})
		})
	}
}

func TestWakeEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, reconciles := newLoop(), 0
		start(t.Context(), t, l, nil, func(context.Context, string) error {
			reconciles++
			return After(time.Hour, nil)
		})
		for _, queue := range []func(string){l.Add, l.Add, l.Wake} {
			queue("key")
			synctest.Wait()
		}
		if reconciles != 2 || !slices.Equal(l.Waiting(), []string{"key"}) {
			t.Errorf("%d reconciles, want 2; waiting: %v", reconciles, l.Waiting())
		}
	})
}

func TestStopLetsReconcilesEndAndBeginsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, stop, begun := newLoop(), make(chan struct{}), make(chan string, 3)
		ctx, cancel := context.WithCancel(t.Context())
		done := start(ctx, t, l, stop, func(ctx context.Context, key string) error {
			begun <- key
			if key == "short" {
				time.Sleep(time.Second)
			} else {
				<-ctx.Done()
			}
			return nil
		})
		for _, key := range []string{"short", "endless", "queued"} {
			l.Add(key)
		}
		synctest.Wait()
		close(stop)
		select {
		case <-done:
			t.Error("Run has returned, or canceled a reconcile")
		case <-time.After(time.Hour):
		}
		cancel()
		if <-done; len(begun) != 2 {
			t.Errorf("%d reconciles, want 2", len(begun))
		}
	})
}

func TestWorkersWaitForTheCaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, l, reconciled := fakeapi.New(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "listed"}}), newLoop(), make(chan string, 2)
		listed := make(chan struct{})
		api.PrependReactor("list", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			<-listed
			return false, nil, nil
		})
		l.Own(coreinformers.NewNodeInformer(api, 0, nil), kube.OnChange(func(_, node *v1.Node) { l.Add(node.Name) }))
		start(t.Context(), t, l, nil, func(_ context.Context, key string) error {
			reconciled <- key
			return nil
		})
		l.Add("early")
		synctest.Wait()
		before := len(reconciled)
		close(listed)
		if synctest.Wait(); before != 0 || len(reconciled) != 2 {
			t.Errorf("%d reconciles before the list and %d after it, want 0 and 2", before, len(reconciled))
		}
	})
}

// A class that is created during a reconcile that misses it must wake that key.
func TestKeyThatIsBeingReconciledCountsAsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, stop := newLoop(), make(chan struct{})
		var waiting []string
		done := start(t.Context(), t, l, stop, func(context.Context, string) error {
			waiting = l.Waiting()
			return nil
		})
		l.Add("key")
		synctest.Wait()
		if !slices.Equal(waiting, []string{"key"}) || len(l.Waiting()) > 0 {
			t.Errorf("waiting during the reconcile: %v, and after it: %v", waiting, l.Waiting())
		}
		close(stop)
		<-done
	})
}
