// Package runner runs the long-lived tasks of a process, stops them together, and turns panics into
// errors.
package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/klog/v2"
)

// ErrDrainTimeout is returned by Wait when tasks outlast the drain.
var ErrDrainTimeout = errors.New("tasks were still running at the end of the drain")

// Group runs named tasks until one fails or the context ends.
type Group struct {
	ctx   context.Context
	group *errgroup.Group
	drain time.Duration
}

// NewGroup returns a Group whose context ends with ctx or with the first failure. drain limits how long
// Wait waits after that; 0 means no limit. A nested group must time out before the outer one, or its
// error is lost.
func NewGroup(ctx context.Context, drain time.Duration) *Group {
	group, ctx := errgroup.WithContext(ctx)
	return &Group{ctx: ctx, group: group, drain: drain}
}

// Context ends with the group.
func (g *Group) Context() context.Context { return g.ctx }

// Go starts a task. A task must run as long as the group: returning early is a failure, even without an
// error.
func (g *Group) Go(name string, run func(context.Context) error) {
	g.group.Go(func() error {
		logger := klog.FromContext(g.ctx).WithValues("controller", name)
		err := Recover(logger, nil, func() error { return run(klog.NewContext(g.ctx, logger)) })
		endedCleanly := err == nil || errors.Is(err, context.Canceled)
		switch {
		case g.ctx.Err() != nil && endedCleanly:
			return nil
		case err == nil:
			return fmt.Errorf("%s ended by itself", name)
		default:
			return fmt.Errorf("running %s: %w", name, err)
		}
	})
}

// Wait returns the first error once every task has returned, or ErrDrainTimeout.
func (g *Group) Wait() error {
	done := make(chan error, 1)
	go func() { done <- g.group.Wait() }()
	select {
	case err := <-done:
		return err
	case <-g.ctx.Done():
	}
	var timeout <-chan time.Time
	if g.drain > 0 {
		timer := time.NewTimer(g.drain)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case err := <-done:
		return err
	case <-timeout:
		cause := context.Cause(g.ctx)
		if errors.Is(cause, context.Canceled) {
			// An outer group would mistake context.Canceled for a normal shutdown.
			return ErrDrainTimeout
		}
		return errors.Join(ErrDrainTimeout, cause)
	}
}
