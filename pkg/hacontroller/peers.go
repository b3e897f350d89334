package hacontroller

import (
	"cmp"
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// WithPeers lets a pod on a failed node leave behind the fences of several sidecars, each for its own driver. It needs
// WithStrictScope, and a fence of volume.ScopeDriver.
func WithPeers() Option { return func(hac *HAController) { hac.hasPeers = true } }

// readPeers reads the attachments of other drivers that the operation's pods use.
func (hac *HAController) readPeers(ctx context.Context, l *live, op *operation) error {
	if !hac.hasPeers || l.responds() || hac.whyOff(op, l) != "" {
		return nil
	}

	op.peers = map[string]*storagev1.VolumeAttachment{}
	for _, cached := range hac.caches.vasByNode(op.node) {
		uses := func(pod *v1.Pod) bool { return hac.usesAny(l, pod, pvOf(cached)) }
		if hac.handles(cached) || !slices.ContainsFunc(op.pods, uses) {
			continue
		}
		va, err := get(ctx, hac.client.StorageV1().VolumeAttachments().Get, "VolumeAttachment", cached.Name)
		if err != nil {
			return err
		}
		if va != nil {
			op.peers[pvOf(va)] = va
		}
	}
	return nil
}

// unfenced describes what a pod can write beyond the fences, or returns "". Another sidecar's offer to fence a volume is
// enough to begin a move. Only its acknowledgement is enough to delete the pod.
func (hac *HAController) unfenced(pod *v1.Pod, op *operation, l *live) string {
	return hac.unfencedBeyond(pod, op, l, func(va *storagev1.VolumeAttachment) bool {
		if op.record == nil {
			return peerfence.Offered.IsOn(va, hac.clock.Now())
		}

		bootID := op.record.BootID
		if l.node != nil {
			bootID = l.node.Status.NodeInfo.BootID
		}
		return peerfence.IsAcknowledged(va, bootID)
	})
}

// unfencedBeyond describes what a pod and those that it owns can write beyond the operation's volumes. A volume of
// another sidecar is left out if counts returns true for its attachment.
func (hac *HAController) unfencedBeyond(owner *v1.Pod, op *operation, l *live, counts func(*storagev1.VolumeAttachment) bool) (unfenced string) {
	// An owner, such as a VM's pod, writes the volumes of the pods that it owns. If one of those is outside the fence, the
	// owner would go on writing it beside its successor.
	for _, pod := range l.withOwned(owner) {
		claims := hac.claimsOf(pod, op, l)
		for i, c := range claims {
			if c.PV != nil && op.peers[c.PV.Name] != nil {
				claims[i].Ours = counts(op.peers[c.PV.Name])
			}
		}
		unfenced = cmp.Or(unfenced, move.Unfenced(pod, claims))
	}
	return unfenced
}

// awaitsPeers reports whether the next step may depend on a peer. Before the record it does if the fence would free no
// pod yet: a peer may be paused, or at its limits.
func (hac *HAController) awaitsPeers(op *operation, l *live) bool {
	if len(op.peers) == 0 {
		return false
	}

	isReady := func(va *storagev1.VolumeAttachment) bool {
		return volume.Fenced(va) || peerfence.Ready.IsOn(va, hac.clock.Now())
	}
	return op.record != nil || !slices.ContainsFunc(op.pods, func(pod *v1.Pod) bool { return hac.unfencedBeyond(pod, op, l, isReady) == "" })
}

// signalReady marks the attachments as ready to be fenced, which lets the other sidecars begin their fences.
func (hac *HAController) signalReady(ctx context.Context, _ *live, op *operation) error {
	now := hac.clock.Now()
	hac.reportPeers(op, op.pods)
	return forEach(ctx, hac.metrics, op.vas, func(va *storagev1.VolumeAttachment) error {
		if !peerfence.Ready.IsDue(va, now) {
			return nil
		}
		return hac.mark(ctx, va, peerfence.Ready.Key, peerfence.Ready.Value(now))
	})
}

// signalFenced shows the peers that the storage has acknowledged, and removes the pods that wait for none of them.
func (hac *HAController) signalFenced(ctx context.Context, l *live, op *operation) error {
	err := forEach(ctx, hac.metrics, op.vas, func(va *storagev1.VolumeAttachment) error {
		if peerfence.IsAcknowledged(va, op.record.BootID) {
			return nil
		}
		return hac.mark(ctx, va, peerfence.AcknowledgedKey, peerfence.Acknowledgement(va, op.record.BootID))
	})
	if err != nil {
		return err
	}

	var free, waiting []*v1.Pod
	for _, pod := range op.pods {
		if hac.unfenced(pod, op, l) == "" {
			free = append(free, pod)
		} else {
			waiting = append(waiting, pod)
		}
	}

	hac.reportPeers(op, waiting)
	if len(free) == 0 {
		return nil
	}

	// removePods deletes all of op.pods. A pod whose other volume a peer has not fenced yet could still write that
	// volume beside its successor.
	op.pods = free
	return hac.removePods(ctx, l, op)
}

func (hac *HAController) mark(ctx context.Context, va *storagev1.VolumeAttachment, key, value string) error {
	return hac.write(ctx, func(ctx context.Context) error { return peerfence.Mark(ctx, hac.client, va, key, value) })
}

func (hac *HAController) reportPeers(op *operation, pods []*v1.Pod) {
	var names []string
	for _, va := range op.peers {
		names = append(names, va.Name+" of driver "+va.Spec.Attacher)
	}
	slices.Sort(names)
	for _, pod := range pods {
		if hac.shouldReport(pod, ReasonPeerFence) {
			hac.event(pod, v1.EventTypeNormal, WaitsEventReason, "The move waits for VolumeAttachment %s: %s (%s)", text.Names(names), hac.explain(move.Finding{Reason: ReasonPeerFence}), ReasonPeerFence)
		}
	}
}
