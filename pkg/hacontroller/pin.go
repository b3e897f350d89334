package hacontroller

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// keepOffWait is how long after the pods are gone an attachment waits for KeepsOff. It also lets the caches of
	// kube-controller-manager see that they are gone.
	keepOffWait  = 5 * time.Second
	keepOffRetry = 500 * time.Millisecond
)

// PinningFencer is a Fencer that deletes the VolumeAttachment itself. A finalizer pins the attachment, so that it
// cannot be created again while its pods exist. Fence waits for another controller, and is called for all attachments at once.
type PinningFencer interface {
	Fencer
	// Finalizer is written together with the record.
	Finalizer() string
	// KeepsOff returns nil if something else prevents the creation of the attachment, until the hold ends.
	KeepsOff(ctx context.Context, va *storagev1.VolumeAttachment) error
	// Unpin removes the finalizer. It is called once the pods are gone.
	Unpin(ctx context.Context, va *storagev1.VolumeAttachment) error
}

// pinnerOf returns the Fencer whose finalizer an attachment has, or nil.
func (fences storageFences) pinnerOf(va *storagev1.VolumeAttachment) PinningFencer {
	for _, f := range fences {
		if pinner, ok := f.fencer.(PinningFencer); ok && slices.Contains(va.Finalizers, pinner.Finalizer()) {
			return pinner
		}
	}
	return nil
}

func pins(fencer Fencer) bool {
	_, ok := fencer.(PinningFencer)
	return ok
}

// finalizersWithPin returns the finalizers to write with the record, or nil if they stay. The API server accepts no new
// one on an attachment that is being deleted.
func (op *operation) finalizersWithPin(va *storagev1.VolumeAttachment) []string {
	pinner, ok := op.fencerOf(va).(PinningFencer)
	if !ok || va.DeletionTimestamp != nil || slices.Contains(va.Finalizers, pinner.Finalizer()) {
		return nil
	}
	return append(slices.Clone(va.Finalizers), pinner.Finalizer())
}

// showsAnswer reports whether a pinned attachment shows an acknowledgement, which then need not wait for a backoff.
func (op *operation) showsAnswer(va *storagev1.VolumeAttachment) bool {
	f := op.fences[va.UID]
	return pins(f.fencer) && f.Acknowledged != nil && f.Acknowledged(va)
}

// hasLostProof reports whether an attachment with an offered fence has vanished before the pods. It belongs to another
// attacher, so its end says nothing about the node's access.
func (op *operation) hasLostProof() bool {
	if op.record == nil || !slices.ContainsFunc(op.pods, func(pod *v1.Pod) bool { return !move.IsForced(pod) }) {
		return false
	}
	return slices.ContainsFunc(op.targets, func(t volume.Target) bool {
		_, exists := op.fences[t.VolumeAttachmentUID]
		return op.record.Fences[t.PV] != "" && !exists
	})
}

// unpin lets a deleted attachment go, unless Kubernetes could attach the volume to the node again, which may revive
// the old mount. It returns when to try again, or 0 if it is done.
func (hac *HAController) unpin(ctx context.Context, l *live, op *operation, va *storagev1.VolumeAttachment) (time.Duration, error) {
	pinner := hac.fences.pinnerOf(va)
	if pinner == nil {
		return 0, nil
	}
	if err := hac.write(ctx, func(ctx context.Context) error { return pinner.KeepsOff(ctx, va) }); err != nil {
		if hac.clock.Since(op.progress.reachedAt(MilestonePodsGone)) < keepOffWait {
			return keepOffRetry, nil
		}
		if hac.isWantedOnDirtyNode(l, op, va) {
			hac.refuse(ctx, va, ReasonNotKeptOff, RefusedEventReason)
			return hac.interval, nil
		}
	}
	if err := hac.write(ctx, func(ctx context.Context) error { return pinner.Unpin(ctx, va) }); err != nil {
		return 0, err
	}
	hac.reportDetached(va, hac.fencedNote(l, op))
	return 0, nil
}

// isWantedOnDirtyNode reports whether a pod still uses the volume on a node whose old mounts may exist.
func (hac *HAController) isWantedOnDirtyNode(l *live, op *operation, va *storagev1.VolumeAttachment) bool {
	if hac.whyOff(op, l) != "" {
		return false
	}
	for _, pod := range l.pods {
		if !kube.Finished(pod) && hac.volumesOf(pod).Has(pvOf(va)) {
			return true
		}
	}
	return false
}

// reachedAt is zero for a milestone that was not reached.
func (p *progress) reachedAt(milestone string) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if since, ok := p.seen[milestone]; ok {
		return p.received.Add(since)
	}
	return time.Time{}
}
