package nodemonitor

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// holdEvery is how often the node's hold is read while there is one.
	holdEvery = time.Minute
	// holdAfter is for how long it is read after a volume has left the node: if the pod took
	// long to stop, the volume may be fenced only then.
	holdAfter = 2 * time.Minute
)

// checkHold finds out, when it is due, which fenced volumes have left the node. Until that is
// reported, the node is held and may not have them again. While there is a VolumeAttachment the
// kubelet may still mount the volume, so what is left of it is looked for after that is gone.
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
	r.clean = nil
	for _, v := range record.Volumes {
		if !v.Fenced || v.Handle == "" {
			continue
		}
		attached, err := r.attached(ctx, v.Handle)
		if err != nil {
			return err
		}
		if attached {
			continue
		}
		left, err := r.host.left(v.Handle, v.PV)
		if err != nil {
			return fmt.Errorf("looking for what is left of volume %s: %w", v.PV, err)
		}
		if !left {
			r.clean = append(r.clean, volume.CleanVolume{Handle: v.Handle, HeldSince: record.HeldSince(v)})
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	next := now.Add(holdEvery)
	if len(record.Volumes) == 0 && next.After(r.holdUntil) {
		next = time.Time{}
	}
	if r.holdAt.Equal(at) { // else another volume has left meanwhile
		r.holdAt = next
	}
	return nil
}

// attached reports whether there is a VolumeAttachment of the volume for this node. Kubernetes
// gives it a name that the kubelet can find.
func (r *reporter) attached(ctx context.Context, handle volume.Handle) (bool, error) {
	name := fmt.Sprintf("csi-%x", sha256.Sum256([]byte(string(handle)+r.cfg.DriverName+r.cfg.NodeName)))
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

// readHold reads for which volumes the node is held; none where it is not.
func (r *reporter) readHold(ctx context.Context) (volume.HoldRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, r.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return volume.HoldRecord{}, fmt.Errorf("reading node %s: %w", r.cfg.NodeName, err)
	}
	value, ok := node.Annotations[volume.HoldKey(r.cfg.DriverName)]
	if !ok {
		return volume.HoldRecord{}, nil
	}
	return volume.ParseHoldRecord(value)
}
