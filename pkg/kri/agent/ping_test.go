package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
)

// stubNode answers Ping by a function.
type stubNode struct {
	kri.NodeProvider
	ping func(context.Context) error
}

func (s stubNode) Ping(ctx context.Context) error { return s.ping(ctx) }

func TestPingIsSingleFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		release := make(chan struct{})
		p := newPinger(stubNode{ping: func(context.Context) error { // Ignores its context.
			calls.Add(1)
			<-release
			return nil
		}}, time.Second)
		for range 5 {
			if err := p.ping(t.Context()); !errors.Is(err, errPingHangs) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a hanging ping: %v", err)
			}
		}
		if calls.Load() != 1 {
			t.Errorf("%d questions at once", calls.Load())
		}
		close(release)
		synctest.Wait()
		if err := p.ping(t.Context()); err != nil || calls.Load() != 2 {
			t.Errorf("released: %v after %d questions", err, calls.Load())
		}
	})
}

func TestPingPassesErrors(t *testing.T) {
	broken := errors.New("broken")
	p := newPinger(stubNode{ping: func(context.Context) error { return broken }}, time.Minute)
	if err := p.ping(t.Context()); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}
