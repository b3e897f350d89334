package hacontroller

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// operation moves one closure off one node. Each reconcile builds it anew; only its progress
// is kept in between.
type operation struct {
	node    string
	targets []volume.Target
	// record is the fence record that has been written. It is nil while the operation can still be abandoned.
	record   *volume.FenceRecord
	progress *progress

	// planned are the UIDs of the targets' pods.
	planned sets.Set[types.UID]
	// pvs are the names of the targets' PersistentVolumes, sorted.
	pvs []string
	// pods are the targets' pods that the API server still has, and that must be removed.
	pods []*v1.Pod
	// unplanned are pods of the node that use the volumes, and that the plan does not know.
	unplanned []*v1.Pod
	// vas are the targets' VolumeAttachments that the API server still has, and that must be removed.
	vas []*storagev1.VolumeAttachment
	// incomplete is true if one of the targets' VolumeAttachments is gone.
	incomplete bool
	// fences has the fence of each VolumeAttachment in vas, or the zero value if it has none.
	fences map[types.UID]storageFence
	// peers has the attachments of other sidecars that the pods use, by PersistentVolume.
	peers map[string]*storagev1.VolumeAttachment

	// next is the step to take. The step may change next.wait, and sets outdated if
	// its writes call for a new live read at once.
	next     decision
	outdated bool
}

// plannedOperations returns the operations that the Targeter wants on node, for volumes that are still
// attached there or, without attachments, pods that are still there.
func (hac *HAController) plannedOperations(node string) (ops []*operation) {
	there := hac.cachedUIDs(node)
	isThere := func(t volume.Target) bool {
		if t.VolumeAttachmentUID == "" {
			return there.HasAny(t.PodUIDs...)
		}
		return there.Has(t.VolumeAttachmentUID)
	}

	for _, targets := range hac.targeter.TargetsOn(node) {
		if slices.ContainsFunc(targets, isThere) {
			ops = append(ops, &operation{node: node, targets: targets})
		}
	}
	return ops
}

// hasAttachments reports whether any of the operation's volumes has VolumeAttachments.
func (op *operation) hasAttachments() bool {
	return slices.ContainsFunc(op.targets, func(t volume.Target) bool { return t.VolumeAttachmentUID != "" })
}

// isForFailedNode reports whether the move was decided for a node that does not respond.
func (op *operation) isForFailedNode() bool {
	return slices.ContainsFunc(op.targets, func(t volume.Target) bool { return t.NodeFailed })
}

// key identifies the operation from one reconcile to the next, by its first volume.
func (op *operation) key() progressKey {
	first := slices.MinFunc(op.targets, func(a, b volume.Target) int { return cmp.Compare(a.PV, b.PV) })
	return progressKey{node: op.node, pv: first.PV, attachment: first.VolumeAttachmentUID}
}

// recordedOperations returns the operations on node that have a record on one of vas. A record
// that cannot be read is reported and left alone.
func (hac *HAController) recordedOperations(ctx context.Context, node string, vas []*storagev1.VolumeAttachment) (ops []*operation) {
	planned := sets.New[types.UID]()
	for _, va := range vas {
		rec, ok, err := volume.FenceRecordOf(va)
		if !ok || va.Spec.NodeName != node || !hac.handles(va) {
			continue
		}

		// Acting on a record that was damaged or copied could fence the wrong node or volume.
		valid := err == nil && rec.Node == node && recordBelongsTo(&rec, va)
		if !valid {
			hac.refuse(ctx, va, move.Finding{Reason: ReasonUnreadableRecord}, RefusedEventReason)
			continue
		}

		// Each attachment of a move has the whole record, so the first one is enough.
		if !planned.HasAny(attachmentUIDs(rec.Targets)...) {
			planned.Insert(attachmentUIDs(rec.Targets)...)
			ops = append(ops, &operation{node: node, targets: rec.Targets, record: &rec})
		}
	}
	return ops
}

func attachmentUIDs(targets []volume.Target) (uids []types.UID) {
	for _, t := range targets {
		if t.VolumeAttachmentUID != "" {
			uids = append(uids, t.VolumeAttachmentUID)
		}
	}
	return uids
}

// fill sets op's objects from the live read. users has the unfinished pods of each PersistentVolume.
func (op *operation) fill(l *live, users map[string][]*v1.Pod) {
	pvs := sets.New[string]()
	known := sets.New[types.UID]()
	op.planned = sets.New[types.UID]()
	for _, t := range op.targets {
		pvs.Insert(t.PV)
		op.planned.Insert(t.PodUIDs...)
		known.Insert(t.PodUIDs...).Insert(t.StayingPodUIDs...)
		if va := l.vas[t.VolumeAttachmentUID]; va == nil {
			op.incomplete = op.incomplete || t.VolumeAttachmentUID != ""
		} else if !slices.Contains(op.vas, va) {
			op.vas = append(op.vas, va)
		}
	}
	op.pvs = sets.List(pvs)

	for uid := range op.planned {
		if pod := l.pods[uid]; pod != nil && op.mustRemove(pod, l) {
			op.pods = append(op.pods, pod)
		}
	}

	for _, pv := range op.pvs {
		for _, pod := range users[pv] {
			if !known.Has(pod.UID) {
				op.unplanned = append(op.unplanned, pod)
			}
		}
	}
	slices.SortFunc(op.pods, func(a, b *v1.Pod) int { return cmp.Compare(a.UID, b.UID) })
}

// recordBelongsTo reports whether the plan includes va and concerns a single node. A record that was
// copied to another attachment is invalid.
func recordBelongsTo(rec *volume.FenceRecord, va *storagev1.VolumeAttachment) bool {
	mine := func(t volume.Target) bool { return t.VolumeAttachmentUID == va.UID }
	elsewhere := func(t volume.Target) bool { return t.Node != rec.Node }
	return slices.ContainsFunc(rec.Targets, mine) && !slices.ContainsFunc(rec.Targets, elsewhere)
}

// mustRemove reports whether a planned pod has to be deleted. A finished pod need not be, unless this
// operation may have set it to Failed or its node may never complete its deletion.
func (op *operation) mustRemove(pod *v1.Pod, l *live) bool {
	if !kube.Finished(pod) {
		return true
	}

	terminating := pod.DeletionTimestamp != nil
	if op.record != nil {
		return terminating || pod.Status.Phase == v1.PodFailed
	}
	if l.responds() {
		return move.AwaitsKubelet(pod) // the plan keeps such a pod only if its unmount is overdue
	}
	return terminating || kube.IsMarkedForDeletion(pod)
}

// subjects returns the objects that get the operation's events: its pods, or else its attachments.
func (op *operation) subjects() (objects []object) {
	for _, pod := range op.pods {
		objects = append(objects, pod)
	}
	if len(objects) > 0 {
		return objects
	}
	for _, va := range op.vas {
		objects = append(objects, va)
	}
	return objects
}

func (op *operation) describeFailure() string {
	return fmt.Sprintf("volumes %v fail on node %s", op.pvs, op.node)
}
