package source

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
)

// runSweeps sweeps immediately and then periodically, until ctx ends.
func (p *Protection) runSweeps(ctx context.Context) {
	if p.cfg.SweepInterval == 0 {
		<-ctx.Done()
		return
	}
	ticker := p.cfg.Clock.NewTicker(p.cfg.SweepInterval)
	defer ticker.Stop()
	last := ""
	for {
		last = p.sweepOnce(ctx, last)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}

// sweepOnce sweeps, and returns the kind of failure. It logs only a failure that differs from the last one.
func (p *Protection) sweepOnce(ctx context.Context, last string) (failure string) {
	err := runner.Safely(func() error { return p.sweep(ctx) })
	if err == nil || ctx.Err() != nil {
		return ""
	}
	logger := klog.FromContext(ctx).WithValues("again", p.cfg.SweepInterval)
	var caught *runner.PanicError
	switch kind := kindOfFailure(err); {
	case errors.As(err, &caught):
		logger.Error(err, "Caught a panic", "stack", string(caught.Stack))
		return ""
	case kind == last:
		return last
	case noSuchAPI(err):
		logger.V(2).Info("The API server has no VolumeSnapshots; install the CRDs to restore snapshots")
		return kind
	default:
		logger.Error(err, "Cannot sweep leftover finalizers from VolumeSnapshots")
		return kind
	}
}

// kindOfFailure is equal for failures that are logged only once.
func kindOfFailure(err error) string {
	if noSuchAPI(err) {
		return "no such API"
	}
	return string(apierrors.ReasonForError(err))
}

// sweep queues all VolumeSnapshots that have our finalizer. Snapshots are needed too rarely to justify an
// informer.
func (p *Protection) sweep(ctx context.Context) error {
	if !p.cfg.IsLeader() {
		return nil
	}
	page := ""
	for {
		list, err := p.live.list(ctx, snapshotResource, page)
		switch {
		case apierrors.IsForbidden(err):
			return fmt.Errorf("listing VolumeSnapshots: %w; grant the sidecar's ServiceAccount list on %s", err, snapshotResource.GroupResource())
		case err != nil:
			return fmt.Errorf("listing VolumeSnapshots: %w", err)
		}
		for i := range list.Items {
			if slices.Contains(list.Items[i].GetFinalizers(), SnapshotFinalizer) {
				p.enqueue(key{Snapshot, list.Items[i].GetNamespace(), list.Items[i].GetName()})
			}
		}
		if page = list.GetContinue(); page == "" {
			return nil
		}
	}
}
