package csiclient

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// Backoff while waiting for the driver. Dialing a unix socket is cheap, so a restarted driver is found
// within about a second.
const (
	retryMin = 50 * time.Millisecond
	retryMax = time.Second
	jitter   = 0.2
	// waitLogInterval is how often the wait is logged.
	waitLogInterval = 10 * time.Second
)

// Connect waits until the driver is ready and has reported its name and capabilities. It returns the
// last problem when ctx ends, or at once if waiting cannot help (IsPermanent).
//
// Call Connect before Run, not concurrently.
func (c *Client) Connect(ctx context.Context) error {
	if err := c.connect(ctx, stopAtPermanentProblem); err != nil {
		return fmt.Errorf("connecting to the CSI driver: %w", err)
	}
	return nil
}

// Values of the argument retryPermanent of connect.
const retryAnyProblem, stopAtPermanentProblem = true, false

// connect retries until it succeeds or ctx ends. A permanent problem also ends it, unless
// retryPermanent is set.
func (c *Client) connect(ctx context.Context, retryPermanent bool) error {
	logger := klog.FromContext(ctx)
	now := c.cfg.Clock.Now
	nextLog := now()
	var problem error

	for failures := 1; ; failures++ {
		err := c.connectOnce(ctx)
		if err == nil {
			return nil
		}
		if c.isClosed() {
			return errClosed
		}

		// Keep the previous error if ctx interrupted this attempt: it is more useful.
		if problem == nil || ctx.Err() == nil || IsPermanent(err) {
			problem = err
			c.setProblem(nil, problem)
		}

		if IsPermanent(problem) && !retryPermanent {
			return problem
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: gave up waiting: %w", problem, context.Cause(ctx))
		}

		if t := now(); !t.Before(nextLog) {
			logger.Info("Waiting for the driver", "address", c.path, "reason", problem.Error())
			nextLog = t.Add(waitLogInterval)
		}

		runner.Sleep(ctx, c.cfg.Clock, wait.Jitter(backoff.Exponential(retryMin, retryMax, failures), jitter))
	}
}

// connectOnce opens a session and does the handshake.
func (c *Client) connectOnce(ctx context.Context) error {
	socket, problem := inspectSocket(c.path)
	if problem != nil {
		return problem
	}

	s, err := c.newSession(ctx, socket)
	if err != nil {
		return err
	}

	if err := c.handshake(ctx, s); err != nil {
		// The session has no user yet, so this closes its connection.
		s.retire()
		return err
	}

	return c.activate(ctx, s)
}

// activate makes s the session that calls use.
func (c *Client) activate(ctx context.Context, s *session) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		s.retire()
		return errClosed
	}

	logger := klog.FromContext(ctx)
	first := c.name == ""
	if first {
		c.name = s.name
		if c.cfg.Metrics != nil {
			c.cfg.Metrics.SetDriverName(s.name)
		}
		logger.Info("Connected to the driver", "driver", s.name, "capabilities", s.caps.String(), "health", s.caps.dialect().name)
	} else {
		c.metrics.reconnects.Inc()
		logger.Info("Reconnected to the driver", "driver", s.name)
		if !s.caps.Equal(c.caps) {
			logger.Info("Driver changed its capabilities", "driver", s.name, "before", c.caps.String(), "now", s.caps.String())
		}
	}

	c.caps = s.caps
	c.setLocked(s, nil)
	return nil
}

func (c *Client) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// Run probes the driver periodically and reconnects, until ctx ends or the client is closed. While the
// driver is missing or has another name, Ready fails and calls are refused, but Run does not return.
func (c *Client) Run(ctx context.Context) error {
	for ctx.Err() == nil && !c.isClosed() {
		s := c.current()
		if s == nil {
			// It fails only when the loop ends anyway.
			_ = c.connect(ctx, retryAnyProblem)
			continue
		}
		c.watch(ctx, s)
	}
	return nil
}

func (c *Client) current() *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.session
}

// watch returns when the session is over or ctx ends.
func (c *Client) watch(ctx context.Context, s *session) {
	watchCtx, cancel := context.WithCancel(ctx)
	lost := make(chan struct{})
	go func() {
		defer close(lost)
		s.waitLost(watchCtx)
	}()
	defer func() {
		cancel()
		<-lost
	}()

	ticker := c.cfg.Clock.NewTicker(c.cfg.ProbeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-lost:
			if ctx.Err() == nil {
				c.dropSession(ctx, s)
			}
			return
		case <-ticker.C():
			c.checkReadiness(ctx, s)
		}
	}
}

// dropSession retires a session whose connection was lost.
func (c *Client) dropSession(ctx context.Context, s *session) {
	s.retire()

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.session != s || c.closed {
		return
	}

	c.setLocked(nil, &Problem{
		What: fmt.Sprintf("the connection to the driver at %s was lost", c.path),
		Do:   "reconnecting; check whether the driver's container runs",
	})
	klog.FromContext(ctx).Info("Lost the connection to the driver", "driver", c.name, "address", c.path)
}

// checkReadiness probes a connected driver. A failure makes Ready fail but does not block calls, which
// report their own errors.
func (c *Client) checkReadiness(ctx context.Context, s *session) {
	err := c.probe(ctx, s)
	if ctx.Err() != nil || s.conn.GetState() != connectivity.Ready {
		return // watch handles both cases.
	}

	before := c.Ready()
	c.setProblem(s, err)

	logger := klog.FromContext(ctx)
	switch {
	case err != nil && before == nil:
		logger.Info("Driver is connected but not ready", "reason", err.Error())
	case err == nil && before != nil:
		logger.Info("Driver is ready again", "address", c.path)
	}

	if hasCode(err, codes.DeadlineExceeded) && s.replaced(c.path) {
		// The driver hangs and a new process has replaced its socket. Nothing else would close this connection.
		logger.Info("Disconnecting from a hung driver because another process has replaced its socket", "address", c.path)
		s.dialer.closeConn()
	}
}
