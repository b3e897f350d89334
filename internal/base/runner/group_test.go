package runner

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const drain = 20 * time.Second

func untilEnd(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestGroupEndsWithItsContext(t *testing.T) {
	for name, task := range map[string]func(context.Context) error{
		"nil":             untilEnd,
		"context's error": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			g := NewGroup(ctx, drain)
			g.Go("a", task)
			g.Go("b", task)
			cancel()
			if err := g.Wait(); err != nil {
				t.Errorf("Wait() = %v, want nil after a shutdown", err)
			}
		})
	}
}

func TestFirstFailureStopsTheOthers(t *testing.T) {
	broken := errors.New("broken")
	g := NewGroup(t.Context(), drain)
	var stopped atomic.Bool
	g.Go("good", func(ctx context.Context) error { <-ctx.Done(); stopped.Store(true); return nil })
	g.Go("bad", func(context.Context) error { return broken })
	err := g.Wait()
	if !errors.Is(err, broken) || err.Error() != "running bad: broken" {
		t.Errorf("Wait() = %v, want the failure with the task's name", err)
	}
	if !stopped.Load() || g.Context().Err() == nil {
		t.Error("the other task was not waited for")
	}
}

func TestShutdownErrorIsReturned(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	g := NewGroup(ctx, drain)
	g.Go("a", func(ctx context.Context) error { <-ctx.Done(); return errors.New("cannot flush") })
	cancel()
	if err := g.Wait(); err == nil || err.Error() != "running a: cannot flush" {
		t.Errorf("Wait() = %v, want what went wrong while stopping", err)
	}
}

func TestEarlyReturnIsAFailure(t *testing.T) {
	g := NewGroup(t.Context(), drain)
	g.Go("a", untilEnd)
	g.Go("b", func(context.Context) error { return nil })
	if err := g.Wait(); err == nil || err.Error() != "b ended by itself" {
		t.Errorf("Wait() = %v, want that b ended by itself", err)
	}
}

func TestPanicIsAFailure(t *testing.T) {
	logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
	g := NewGroup(klog.NewContext(t.Context(), logger), drain)
	g.Go("a", untilEnd)
	g.Go("b", func(context.Context) error { panic("oh") })
	err := g.Wait()
	if !errors.Is(err, ErrPanic) || err.Error() != "running b: panic: oh" {
		t.Fatalf("Wait() = %v, want the panic as an error on one line", err)
	}
	if log := logger.GetSink().(ktesting.Underlier).GetBuffer().String(); !strings.Contains(log, "TestPanicIsAFailure") {
		t.Errorf("the log lacks the stack: %s", log)
	}
}

func TestDrainTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		g := NewGroup(ctx, drain)
		g.Go("good", untilEnd)
		g.Go("stuck", func(context.Context) error { <-stuck; return nil })
		time.Sleep(time.Hour)
		cancel()
		began := time.Now()
		if err := g.Wait(); !errors.Is(err, ErrDrainTimeout) {
			t.Errorf("Wait() = %v, want ErrDrainTimeout", err)
		}
		if took := time.Since(began); took != drain {
			t.Errorf("Wait() took %v, want %v", took, drain)
		}
		close(stuck)
	})
}

func TestDrainTimeoutKeepsTheFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		broken := errors.New("broken")
		g := NewGroup(t.Context(), drain)
		g.Go("stuck", func(context.Context) error { <-stuck; return nil })
		g.Go("bad", func(context.Context) error { return broken })
		if err := g.Wait(); !errors.Is(err, ErrDrainTimeout) || !errors.Is(err, broken) {
			t.Errorf("Wait() = %v, want ErrDrainTimeout and the failure that began it", err)
		}
		close(stuck)
	})
}

func TestSlowTaskWithinTheDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := NewGroup(ctx, drain)
		g.Go("slow", func(ctx context.Context) error { <-ctx.Done(); time.Sleep(drain - time.Second); return nil })
		cancel()
		if err := g.Wait(); err != nil {
			t.Errorf("Wait() = %v, want nil", err)
		}
	})
}

func TestDrainTimeoutPropagatesThroughNestedGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		outer := NewGroup(ctx, drain+time.Second)
		outer.Go("inner", func(ctx context.Context) error {
			inner := NewGroup(ctx, drain)
			inner.Go("stuck", func(context.Context) error { <-stuck; return nil })
			return inner.Wait()
		})
		cancel()
		began := time.Now()
		if err := outer.Wait(); !errors.Is(err, ErrDrainTimeout) || !strings.HasPrefix(err.Error(), "running inner: ") {
			t.Errorf("Wait() = %v, want the inner group's ErrDrainTimeout", err)
		}
		if took := time.Since(began); took != drain {
			t.Errorf("Wait() took %v, want %v", took, drain)
		}
		close(stuck)
	})
}

func TestNoBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := NewGroup(ctx, 0)
		g.Go("slow", func(ctx context.Context) error { <-ctx.Done(); time.Sleep(time.Hour); return nil })
		cancel()
		began := time.Now()
		if err := g.Wait(); err != nil || time.Since(began) != time.Hour {
			t.Errorf("Wait() = %v after %v, want nil when the task has ended", err, time.Since(began))
		}
	})
}

type counter int

func (c *counter) Inc() { *c++ }

func TestRecover(t *testing.T) {
	var panics counter
	broken := errors.New("broken")
	if err := Recover(klog.Logger{}, &panics, func() error { return broken }); err != broken { //nolint:errorlint // exactly this one
		t.Errorf("Recover() = %v, want the error itself", err)
	}
	var none map[string]int
	err := Recover(klog.Logger{}, &panics, func() error { none["a"] = 1; return nil })
	if !errors.Is(err, ErrPanic) || !strings.Contains(err.Error(), "nil map") || panics != 1 {
		t.Errorf("Recover() = %v with %d panics counted, want the panic, once", err, panics)
	}
}
