package powerfence

import (
	"context"
	"fmt"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

func (c *Controller) reload(ctx context.Context) {
	if c.reloadFile(ctx) {
		runner.Signal(c.fileChanged)
	}
	if err := c.saveOffs(ctx); err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Failed to store a power-off, retrying; the next leader would not count it")
	}
	if err := c.syncConfigMaps(ctx); err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Failed to read the state of the power fence; no machine is switched off until that succeeds")
	}
}

// syncConfigMaps reads the stop, the test results and the power-offs from the API server. It runs once at a time, so that
// no older answer replaces a newer one.
func (c *Controller) syncConfigMaps(ctx context.Context) error {
	if err := c.syncing.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("waiting to read the ConfigMaps: %w", err)
	}
	defer c.syncing.Release(1)

	if err := c.syncStop(ctx); err != nil {
		return err
	}
	if err := c.syncResults(ctx); err != nil {
		return err
	}
	return c.syncOffs(ctx)
}

// reloadFile reports whether the file has changed. A bad one leaves the last good one in use.
func (c *Controller) reloadFile(ctx context.Context) (changed bool) {
	last := c.file.Load()
	f, err := power.RereadFile(c.cfg.File, last)
	c.metrics.invalidFile.Set(oneIf(err != nil))
	if err != nil {
		c.fileError.Store(new(err.Error()))
		c.warnOfFile(ctx, EventConfigInvalid, fmt.Sprintf("The changed power devices are refused, and the last good ones stay in use. Correct them before a pod restarts: %v", err))
		return false
	}

	c.fileError.Store(nil)
	c.reported.Forget(eventKey{reason: EventConfigInvalid})
	if f == last {
		return false
	}
	c.file.Store(f)
	klog.FromContext(ctx).Info("Read the changed power devices", "namedNodes", len(f.ByName), "templates", len(f.Templates))
	return true
}
