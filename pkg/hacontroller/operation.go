package hacontroller

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// request is a PersistentVolume that was reported to fail. It lasts as long as the Targeter
// has targets for it.
type request struct{ received time.Time }

// operation moves one closure off one node. Each reconcile builds it anew; only its progress
// is kept in between.
type operation struct {
	node    string
	targets []volume.Target
	// record is the plan as written; nil while the operation can be abandoned.
	record *volume.FenceRecord
	// received is when its first request came; zero for an operation that was resumed.
	received time.Time
	progress *progress

	// planned are the UIDs of the targets' pods.
	planned sets.Set[types.UID]
	// pvs are the names of the targets' PersistentVolumes, sorted.
	pvs []string
	// pods and vas are the targets that exist in the live read. unplanned are other pods that use the
	// volumes. incomplete is true if a VolumeAttachment is missing.
	pods, unplanned []*v1.Pod
	vas             []*storagev1.VolumeAttachment
	incomplete      bool

	// next is the step to take. The step may change next.wait, and sets outdated if
	// its writes call for a new live read at once.
	next     decision
	outdated bool
}

// request remembers a failing PersistentVolume, and adds the nodes that it has to leave.
func (hac *HAController) request(ctx context.Context, pv string, received time.Time, nodes sets.Set[string]) {
	targets, ok := hac.targeter.Targets(pv)
	if !ok {
		klog.FromContext(ctx).Info("Ignored a failing volume, it is not to be moved", "persistentVolume", pv)
		return
	}
	for _, t := range targets {
		nodes.Insert(t.Node)
	}
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if old := hac.requests[pv]; old != nil {
		received = old.received
	}
	hac.requests[pv] = &request{received}
}

// requested returns the operations that the Targeter wants on node, for volumes that are
// still attached there.
func (hac *HAController) requested(ctx context.Context, node string) (ops []*operation) {
	attached := hac.attachedTo(node)
	hac.mu.Lock()
	requests := maps.Clone(hac.requests)
	hac.mu.Unlock()
	for pv, r := range requests {
		targets, ok := hac.targeter.Targets(pv)
		if !ok {
			klog.FromContext(ctx).Info("Dropped a failing volume, it is not to be moved any more", "persistentVolume", pv)
			hac.mu.Lock()
			if hac.requests[pv] == r { // else it was requested again meanwhile
				delete(hac.requests, pv)
			}
			hac.mu.Unlock()
			continue
		}
		targets = slices.DeleteFunc(slices.Clone(targets), func(t volume.Target) bool { return t.Node != node })
		if slices.ContainsFunc(targets, func(t volume.Target) bool { return attached.Has(t.VolumeAttachmentUID) }) {
			ops = merge(ops, &operation{node: node, received: r.received, targets: targets})
		}
	}
	return ops
}

// merge adds op to ops, joined with all that it overlaps.
func merge(ops []*operation, op *operation) []*operation {
	var apart []*operation
	for _, other := range ops {
		if !op.overlaps(other) {
			apart = append(apart, other)
			continue
		}
		op.received = earlier(op.received, other.received)
		for _, t := range other.targets {
			if i := op.index(t); i < 0 {
				op.targets = append(op.targets, t)
			} else {
				op.targets[i].PodUIDs = sets.List(sets.New(op.targets[i].PodUIDs...).Insert(t.PodUIDs...))
			}
		}
	}
	return append(apart, op)
}

// index finds the target with the VolumeAttachment of t; -1 if there is none.
func (op *operation) index(t volume.Target) int {
	return slices.IndexFunc(op.targets, func(own volume.Target) bool { return own.VolumeAttachmentUID == t.VolumeAttachmentUID })
}

// overlaps reports whether two operations have a VolumeAttachment in common.
func (op *operation) overlaps(other *operation) bool {
	return slices.ContainsFunc(other.targets, func(t volume.Target) bool { return op.index(t) >= 0 })
}

// recorded returns the operations on node that have a record on one of vas. A record
// that cannot be read is reported and left alone.
func (hac *HAController) recorded(ctx context.Context, node string, vas []*storagev1.VolumeAttachment) (ops []*operation) {
	planned := sets.New[types.UID]()
	for _, va := range vas {
		rec, ok, err := volume.FenceRecordOf(va)
		switch {
		case !ok || va.Spec.NodeName != node || va.Spec.Attacher != hac.driver:
		case err != nil || rec.Node != node || !recordBelongsTo(&rec, va):
			hac.refuse(ctx, va, ReasonUnreadableRecord, RefusedEventReason)
		case !planned.HasAny(attachmentUIDs(rec.Targets)...): // each attachment of a plan has the whole plan
			planned.Insert(attachmentUIDs(rec.Targets)...)
			ops = append(ops, &operation{node: node, targets: rec.Targets, record: &rec})
		}
	}
	return ops
}

func attachmentUIDs(targets []volume.Target) []types.UID {
	uids := make([]types.UID, len(targets))
	for i, t := range targets {
		uids[i] = t.VolumeAttachmentUID
	}
	return uids
}

// fill sets op's objects from the live read. uses has the PersistentVolumes of each pod.
func (op *operation) fill(l *live, uses map[types.UID]sets.Set[string]) {
	pvs := sets.New[string]()
	for _, t := range op.targets {
		pvs.Insert(t.PV)
		if va := l.vas[t.VolumeAttachmentUID]; va == nil {
			op.incomplete = true
		} else if !slices.Contains(op.vas, va) {
			op.vas = append(op.vas, va)
		}
	}
	op.pvs = sets.List(pvs)
	for uid, pod := range l.pods {
		switch {
		case op.planned.Has(uid) && op.blocksDetach(pod):
			op.pods = append(op.pods, pod)
		case !op.planned.Has(uid) && !kube.Finished(pod) && uses[uid].HasAny(op.pvs...):
			op.unplanned = append(op.unplanned, pod)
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

// earlier returns the earlier of two times, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// blocksDetach reports whether a planned pod must be deleted before the attachments. A finished pod
// need not be, unless this operation may have set it to Failed or its node may never complete its
// deletion.
func (op *operation) blocksDetach(pod *v1.Pod) bool {
	return !kube.Finished(pod) || op.record != nil && (pod.Status.Phase == v1.PodFailed || pod.DeletionTimestamp != nil)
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
