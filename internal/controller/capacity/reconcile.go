package capacity

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

var errNotLeader = errors.New("this process does not hold the lease")

// process reconciles an item and requeues it.
func (c *Controller) process(ctx context.Context, it item) {
	logger := klog.FromContext(ctx).WithValues("segment", it.segment, "storageClass", it.class)
	var wanted, first bool
	err := runner.Recover(logger, c.metrics.panics, func() (err error) {
		wanted, first, err = c.reconcile(klog.NewContext(ctx, logger), it)
		return err
	})
	if err == nil {
		c.access.unblock(it)
	}

	// The controller is stopping, so an error is no failure of the item, and no worker would take a retry.
	if ctx.Err() != nil {
		return
	}

	var blocked *backoffError
	switch {
	case err == nil && wanted:
		c.queue.schedulePoll(it, first)
	case err == nil:
		c.queue.reset(it)
	case errors.As(err, &blocked):
		c.access.block(it, blocked.verb)
		// The jitter only lengthens the wait: an earlier retry would just be requeued.
		c.queue.AddAfter(it, blocked.wait+backoff.Jitter(c.cfg.RetryIntervalStart))
	default:
		c.queue.Fail(it, func(failures int) time.Duration {
			return backoff.Jitter(backoff.Exponential(c.cfg.RetryIntervalStart, c.cfg.RetryIntervalMax, failures))
		})
		if c.queue.Failures(it) == 1 && !apierrors.IsConflict(err) && !errors.Is(err, errNotLeader) {
			logger.Error(err, "Failed to update storage capacity, keeping the last value and retrying")
		} else {
			logger.V(2).Info("Failed again to update storage capacity", "err", err)
		}
	}
}

// reconcile brings the objects of an item up to date. wanted reports whether to keep polling, and first whether
// this was the item's first GetCapacity.
func (c *Controller) reconcile(ctx context.Context, it item) (wanted, first bool, err error) {
	objects := c.store.of(it)
	wanted, known := c.desired.wants(it)
	if !known {
		return true, false, errors.New("the desired objects are not known yet")
	}

	if !wanted {
		return false, false, c.deleteAll(ctx, objects)
	}

	// Keep the oldest object. If deleting is refused, that one is still kept up to date.
	if len(objects) > 1 {
		var blocked *backoffError
		if err := c.deleteAll(ctx, objects[1:]); err != nil && !errors.As(err, &blocked) {
			return true, false, err
		}
	}

	class, err := c.cfg.Classes.Lister().Get(it.class)
	unpublished := err == nil && !c.cfg.publishes(class)
	if apierrors.IsNotFound(err) || unpublished {
		return false, false, nil // the next plan deletes its objects
	}
	if err != nil {
		return true, false, fmt.Errorf("getting storage class %q: %w", it.class, err)
	}

	verb := "create"
	object := (*storagev1.CSIStorageCapacity)(nil)
	if len(objects) > 0 {
		verb = "patch"
		object = objects[0]
	}

	// Do not call the driver for a result that could not be written.
	if wait := c.access.remaining(verb); wait > 0 {
		return true, false, &backoffError{verb, wait}
	}
	if !c.cfg.IsLeader() {
		return true, false, errNotLeader
	}

	first = c.queue.recordPoll(it)
	size, err := c.getCapacity(ctx, it, class)
	if err != nil {
		// The object keeps its last value. Publishing zero would stop the scheduler from using the segment.
		return true, first, err
	}
	return true, first, c.publish(ctx, it, object, size)
}

// sizes is the result of GetCapacity, in bytes.
type sizes struct {
	available int64
	// largest is the maximum volume size, if the driver reports one.
	largest *int64
}

// getCapacity calls the driver. Like external-provisioner it passes the class's parameters unchanged, including the
// csi.storage.k8s.io/ keys that CreateVolume does not get. CSI defines no secrets for this call, and a class
// has no volume capabilities.
func (c *Controller) getCapacity(ctx context.Context, it item, class *storagev1.StorageClass) (sizes, error) {
	callCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	resp, err := c.cfg.Driver.GetCapacity(callCtx, &csi.GetCapacityRequest{
		Parameters: maps.Clone(class.Parameters), AccessibleTopology: it.segment.Topology(),
	})

	var size sizes
	if err == nil {
		size, err = parseResponse(resp)
	}

	c.metrics.lookups.WithLabelValues(result(err)).Inc()
	if err != nil {
		return sizes{}, fmt.Errorf("asking the driver for its capacity: %w", err)
	}
	return size, nil
}

// parseResponse validates a response. The API server rejects negative sizes.
func parseResponse(resp *csi.GetCapacityResponse) (sizes, error) {
	if resp == nil {
		return sizes{}, errors.New("GetCapacity returned no response")
	}

	size := sizes{available: resp.GetAvailableCapacity()}
	if largest := resp.GetMaximumVolumeSize(); largest != nil {
		size.largest = &largest.Value
	}

	if size.available < 0 || resp.GetMaximumVolumeSize().GetValue() < 0 {
		return sizes{}, fmt.Errorf("the driver answered GetCapacity with a negative size: available_capacity %d, maximum_volume_size %v", size.available, resp.GetMaximumVolumeSize())
	}
	return size, nil
}
