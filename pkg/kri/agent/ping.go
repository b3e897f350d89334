package agent

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
)

// pinger runs one Ping at a time, and enforces the timeout even if the provider ignores its context.
type pinger struct {
	provider kri.NodeProvider
	timeout  time.Duration

	mu     sync.Mutex
	flight chan struct{} // closed when the Ping in flight returns
	result error
}

var errPingHangs = errors.New("the node's health check hangs")

func newPinger(provider kri.NodeProvider, timeout time.Duration) *pinger {
	return &pinger{provider: provider, timeout: timeout}
}

func (p *pinger) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	flight := p.start(ctx)
	select {
	case <-flight:
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.result
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errPingHangs, ctx.Err())
	}
}

// start joins the Ping in flight, or starts one.
func (p *pinger) start(ctx context.Context) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.flight != nil {
		return p.flight
	}
	flight := make(chan struct{})
	p.flight = flight
	go func() {
		err := p.provider.Ping(ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.result, p.flight = err, nil
		close(flight)
	}()
	return flight
}
