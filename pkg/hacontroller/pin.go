package hacontroller

import (
	"cmp"
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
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

// hasNothingLeftToFence reports whether the fence of a pinned attachment has nothing left to stop: its pods are gone, and the node has
// no old mount. The attacher may never complete an acknowledgement that it has begun to write.
func (hac *HAController) hasNothingLeftToFence(l *live, op *operation, va *storagev1.VolumeAttachment) bool {
	onlyPinned := va.DeletionTimestamp != nil && pins(op.fencerOf(va)) && len(va.Finalizers) == 1
	if !onlyPinned || len(op.pods)+len(op.unplanned) > 0 || op.record == nil || !l.responds() {
		return false
	}

	// The new boot may have mounted the volume for the old pod, and then reports that.
	if hac.isUsedOnNodeWithOldMounts(l, op, va) || hac.isInUse(l, va) {
		return false
	}

	// Only a reboot or the node monitor shows that the old mount is gone. Without either, the move would end with no
	// acknowledgement, and a second node would get a volume that this one may still write.
	return op.hasRebooted(l) || l.hold.IsCleanOf(pvOf(va), hold.Evidence{Clean: hac.nodeClean})
}

// isInUse reports whether the node's status.volumesInUse has the volume of an attachment, or may have it.
func (hac *HAController) isInUse(l *live, va *storagev1.VolumeAttachment) bool {
	pv, _ := hac.caches.pvLister.Get(pvOf(va)) // nil if it is missing
	source := kube.CSISource(pv)
	return source == nil || kube.VolumeInUse(l.node, volume.UniqueName(source.Driver, volume.Handle(source.VolumeHandle)))
}

// hasRebooted reports whether the node has another boot than when the record was written.
func (op *operation) hasRebooted(l *live) bool {
	if op.record == nil || l.node == nil {
		return false
	}
	boot := l.node.Status.NodeInfo.BootID
	return boot != "" && op.record.BootID != "" && boot != op.record.BootID
}

// noteDeletions finds out that no later boot can mount the volumes: a kubelet mounts nothing whose attachment is being
// deleted, and one that had started by then would have reported its boot by now.
func (p *progress) noteDeletions(op *operation, l *live, now time.Time) {
	isIntact := func(va *storagev1.VolumeAttachment) bool {
		return va.DeletionTimestamp == nil || !pins(op.fencerOf(va))
	}
	if op.record == nil || l.node == nil || op.incomplete || slices.ContainsFunc(op.vas, isIntact) {
		p.deletedAt = time.Time{}
		p.deletedInOldBoot = false
		return
	}

	p.deletedAt = cmp.Or(p.deletedAt, now)
	if now.Sub(p.deletedAt) >= nodestate.RenewedWithin && l.node.Status.NodeInfo.BootID == op.record.BootID {
		p.deletedInOldBoot = true
	}
}

// needsFencedHold reports whether the node's present boot may have mounted a volume that the operation fences.
func (hac *HAController) needsFencedHold(l *live, op *operation) bool {
	// A kubelet mounts a volume only for a pod, and reports it in volumesInUse first.
	wasNeverWanted := len(op.planned)+len(op.unplanned) == 0 && !slices.ContainsFunc(op.vas, func(va *storagev1.VolumeAttachment) bool { return hac.isInUse(l, va) })

	// A reboot removes the old mounts, but the new boot may have mounted the volume again before it was detached. So the
	// node stays held as fenced, unless the VolumeAttachments were deleted before that boot, or no pod there wanted them.
	neverMounted := op.hasRebooted(l) && (op.progress.deletedInOldBoot || wasNeverWanted)
	return op.record != nil && !neverMounted
}

// hasLostAcknowledgement reports whether an attachment with an offered fence has vanished before the pods. It belongs to
// another attacher, so its end shows nothing about the node's access.
func (op *operation) hasLostAcknowledgement() bool {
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

	// Once the attachment is gone, Kubernetes could create it again, and the old mount could write again.
	if err := hac.write(ctx, func(ctx context.Context) error { return pinner.KeepsOff(ctx, va) }); err != nil {
		if hac.clock.Since(op.progress.reachedAt(MilestonePodsGone)) < keepOffWait {
			return keepOffRetry, nil
		}

		// Nothing denies a new VolumeAttachment, and a pod on the node still uses the volume. kube-controller-manager would
		// attach it there again as soon as this one is gone, so the finalizer stays.
		if hac.isUsedOnNodeWithOldMounts(l, op, va) {
			hac.refuse(ctx, va, move.Finding{Reason: ReasonNotKeptOff}, RefusedEventReason)
			return hac.interval, nil
		}
	}

	if err := hac.write(ctx, func(ctx context.Context) error { return pinner.Unpin(ctx, va) }); err != nil {
		return 0, err
	}
	hac.reportDetached(va, hac.fencedNote(l, op))
	return 0, nil
}

// isUsedOnNodeWithOldMounts reports whether a pod still uses the volume on a node whose old mounts may exist.
func (hac *HAController) isUsedOnNodeWithOldMounts(l *live, op *operation, va *storagev1.VolumeAttachment) bool {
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
