package nodemonitor

import (
	"context"
	"errors"
	"time"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// check probes a volume at each of its targets, and returns the first failure. It may never return,
// because system calls on failing storage can hang. It calls responded after each probe, so that the
// delays of slow storage do not add up to a timeout.
func (h *host) check(ctx context.Context, handle volume.Handle, targets []target, responded func()) *volume.Condition {
	for _, t := range targets {
		if condition := h.checkTarget(t, responded); condition != nil {
			// If the driver mounts the volume again, a container keeps this broken mount, and an unprivileged monitor cannot
			// probe it there. checkReplaced then goes by this mark. A stall may end by itself, so it leaves none.
			if t.mount != nil && !isStall(condition) {
				h.known.noteBrokenMount(t.mount)
			}
			return condition
		}
		for _, old := range t.replaced {
			if condition := h.checkReplaced(old, responded); condition != nil {
				return condition
			}
		}
	}
	return h.checkDriver(ctx, handle, targets[0])
}

func (h *host) checkTarget(t target, responded func()) (condition *volume.Condition) {
	probes := []func(target) *volume.Condition{h.checkDevice, h.checkExt4, checkOptions, checkCeph, checkStatfs, checkDirectory, h.checkWrite}
	state := deviceRunning
	switch dir, vanished := h.deviceDir(t); {
	case vanished:
		return failing(ReasonDeviceOffline, "the block device has vanished")
	case dir != "":
		state = h.stateOf(dir)
	}
	switch state {
	case deviceOffline:
		return failing(ReasonDeviceOffline, "the block device is offline")
	case deviceQueueing:
		// A probe that hangs keeps the device open and this process from ending.
		probes = []func(target) *volume.Condition{checkOptions}
	}
	for _, probe := range probes {
		if condition = probe(t); condition != nil {
			break
		}
		responded()
	}
	if state != deviceRunning {
		return withStall(condition, failing(ReasonNotResponding, "the block device is waiting for its storage"))
	}
	return condition
}

// driverTimeout keeps a hung driver from being reported as a hung volume.
const driverTimeout = 3 * time.Second

// checkDriver queries the node plugin. A failed call is not a failure of the volume.
func (h *host) checkDriver(ctx context.Context, handle volume.Handle, t target) *volume.Condition {
	if h.asker == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, driverTimeout)
	defer cancel()
	conditions, err := h.asker.NodeVolumeHealth(ctx, handle, t.path, t.staging)
	if err != nil {
		if !errors.Is(err, volume.ErrNoHealth) {
			klog.FromContext(ctx).V(4).Info("The driver did not report the health of a volume", "volumeHandle", handle, "err", err)
		}
		return nil
	}
	for _, c := range conditions {
		if c.Kind == volume.Inaccessible {
			return &c
		}
	}
	if len(conditions) > 0 {
		return &conditions[0]
	}
	return nil
}
