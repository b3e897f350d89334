package app

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

// worker is a controller with a call in flight.
type worker struct {
	call time.Duration

	once     sync.Once
	stopping chan struct{}
	// broken is why the call was cancelled.
	broken error
}

func newWorker(call time.Duration) *worker { return &worker{call: call, stopping: make(chan struct{})} }

func (w *worker) drain() { w.once.Do(func() { close(w.stopping) }) }

func (w *worker) run(ctx context.Context) error {
	select {
	case <-w.stopping:
	case <-ctx.Done():
	}
	select {
	case <-time.After(w.call):
	case <-ctx.Done():
		w.broken = context.Cause(ctx)
	}
	return nil
}

func (w *worker) task() task { return task{name: "worker", run: w.run, drain: w.drain} }

func TestDrain(t *testing.T) {
	const drain = 20 * time.Second
	lost := errors.New("lost")
	failed := errors.New("failed")
	for name, c := range map[string]struct {
		call time.Duration
		// what ends the work, one second after the start.
		stop, lose, fail bool
		want             error
		broken           error
		took             time.Duration
	}{
		"stop, and a call that ends":                {call: drain - time.Second, stop: true, took: drain - time.Second},
		"stop, and a call that takes too long":      {call: time.Hour, stop: true, want: leader.ErrUnfinished, broken: context.Canceled, took: drain},
		"stop, and no call":                         {stop: true},
		"lost lease":                                {call: time.Hour, stop: true, lose: true, broken: lost},
		"another task fails":                        {call: 5 * time.Second, fail: true, want: failed, took: 5 * time.Second},
		"another task fails, and a call that hangs": {call: time.Hour, fail: true, want: leader.ErrUnfinished, broken: context.Canceled, took: drain},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				held, end := context.WithCancelCause(t.Context())
				w := newWorker(c.call)
				other := task{name: "other", run: func(ctx context.Context) error {
					select {
					case <-ctx.Done():
						return ctx.Err()
					case <-time.After(time.Second):
						if c.fail {
							return failed
						}
						<-ctx.Done()
						return nil
					}
				}}
				time.AfterFunc(time.Second, func() {
					if c.stop {
						stop()
					}
					if c.lose {
						end(lost)
					}
				})
				began := time.Now()
				err := runTasks(ctx, held, drain, []task{w.task(), other})
				if !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
					t.Errorf("runTasks() = %v, want %v", err, c.want)
				}
				if took := time.Since(began) - time.Second; took != c.took {
					t.Errorf("runTasks() took %v after the end, want %v", took, c.took)
				}
				end(nil) // as the election does
				synctest.Wait()
				if !errors.Is(w.broken, c.broken) {
					t.Errorf("the call was cancelled by %v, want %v", w.broken, c.broken)
				}
			})
		})
	}
}

func TestDrainTimeoutNamesTheFlag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		stop()
		hang := make(chan struct{})
		err := runTasks(ctx, t.Context(), time.Minute, []task{{name: "a", run: func(context.Context) error { <-hang; return nil }}})
		if err == nil || !strings.Contains(err.Error(), "--drain-timeout=1m0s") {
			t.Errorf("runTasks() = %v, want one that names the flag", err)
		}
		close(hang)
	})
}

func TestExtendUntilWaitsForBoth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, after := range [][2]time.Duration{{time.Second, time.Minute}, {time.Minute, time.Second}} {
			began, done := time.Now(), make(chan struct{})
			ctx, cancel := context.WithTimeout(t.Context(), after[0])
			time.AfterFunc(after[1], func() { close(done) })
			<-extendUntil(ctx, done).Done()
			cancel()
			if took := time.Since(began); took != time.Minute {
				t.Errorf("%v: ended after %v", after, took)
			}
		}
	})
}
