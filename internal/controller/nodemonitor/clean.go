package nodemonitor

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// holdPollInterval is how often the node's hold is read while there is one.
	holdPollInterval = time.Minute
	// holdPollWindow is how long polling continues after an unmount without a hold. If the pod was slow to
	// stop, the volume may be fenced only later.
	holdPollWindow = 2 * time.Minute
)

// checkHold, when due, finds the fenced volumes that are gone from the node. The node stays held until
// they are reported.
func (r *reporter) checkHold(ctx context.Context) error {
	r.mu.Lock()
	at := r.holdAt
	r.mu.Unlock()
	now := r.cfg.Clock.Now()
	if at.IsZero() || at.After(now) {
		return nil
	}
	record, err := r.readHold(ctx)
	if err != nil {
		return err
	}

	r.clean, r.notClean = nil, nil
	fenced := slices.DeleteFunc(slices.Clone(record.Volumes), func(v volume.HeldVolume) bool { return !v.Fenced || v.Handle == "" })
	leftovers := map[volume.Handle]string{}
	for _, v := range fenced {
		if leftovers[v.Handle], err = r.whyNotClean(ctx, v); err != nil {
			return err
		}
	}
	if err := r.host.addUnsentData(leftovers); err != nil {
		return err
	}

	for _, v := range fenced {
		if why := leftovers[v.Handle]; why == "" {
			r.clean = append(r.clean, volume.CleanVolume{Handle: v.Handle, HeldSince: record.HeldSince(v)})
		} else {
			r.notClean = append(r.notClean, volume.NotCleanVolume{Handle: v.Handle, Message: why})
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	next := now.Add(holdPollInterval)
	if len(record.Volumes) == 0 && next.After(r.holdUntil) {
		next = time.Time{}
	}
	if r.holdAt.Equal(at) { // otherwise another volume was unmounted meanwhile
		r.holdAt = next
	}
	return nil
}

// whyNotClean is empty if the volume is gone from the node. The kubelet may mount a volume while it has a
// VolumeAttachment, so that is checked before the leftovers.
func (r *reporter) whyNotClean(ctx context.Context, v volume.HeldVolume) (string, error) {
	if attached, err := r.attached(ctx, v.Handle); err != nil || attached {
		return "the volume still has a VolumeAttachment for this node", err
	}
	why, err := r.host.leftover(v.Handle, v.PV)
	if err != nil {
		return "", fmt.Errorf("checking for leftovers of volume %s: %w", v.PV, err)
	}
	return why, nil
}

// logClean logs what a report changes about the fenced volumes.
func logClean(logger klog.Logger, before, report volume.NodeReport) {
	for _, v := range report.NotClean {
		if !slices.Contains(before.NotClean, v) {
			logger.Info("Fenced volume keeps this node held", "volumeHandle", v.Handle, "message", v.Message)
		}
	}
	for _, v := range report.Clean {
		if !slices.ContainsFunc(before.Clean, func(c volume.CleanVolume) bool { return c.Handle == v.Handle }) {
			logger.Info("Nothing is left of a fenced volume", "volumeHandle", v.Handle)
		}
	}
}

// attached reports whether the volume has a VolumeAttachment for this node. It derives the name as the
// kubelet does.
func (r *reporter) attached(ctx context.Context, handle volume.Handle) (bool, error) {
	driver, id := r.cfg.Drivers.Split(handle)
	name := fmt.Sprintf("csi-%x", sha256.Sum256([]byte(id+driver+r.cfg.NodeName)))
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := r.cfg.Client.StorageV1().VolumeAttachments().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("reading VolumeAttachment %s: %w", name, err)
	}
	return true, nil
}

// readHold reads the node's hold record, which is empty if the node is not held.
func (r *reporter) readHold(ctx context.Context) (volume.HoldRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, r.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return volume.HoldRecord{}, fmt.Errorf("reading node %s: %w", r.cfg.NodeName, err)
	}
	h := hold.Of(node, r.cfg.Drivers.Name())
	return h.Record, h.Err
}
