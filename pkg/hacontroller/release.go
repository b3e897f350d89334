package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodepatch"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// syncRelease applies the rule for release to the node's hold.
func (hac *HAController) syncRelease(ctx context.Context, l *live, ops []*operation) (err error) {
	if l.node == nil {
		return nil
	}

	l.hold.Record, err = hac.withHandles(ctx, l.hold.Record)
	if err != nil {
		return err
	}

	switch action, left := l.hold.Decide(hac.releaseEvidence(l, ops)); action {
	case hold.Keep:
		return nil
	case hold.Release:
		return hac.release(ctx, l, left)
	case hold.ReportUnreadable:
		hac.refuse(ctx, l.node, unreadableHold, RefusedEventReason)
	case hold.DelayUnfence:
		hac.refuse(ctx, l.node, unfenceWaits, UnfenceWaitsEventReason)
	case hold.RefuseUnfence:
		return hac.refuseUnfence(ctx, l)
	case hold.DropUnfence:
		return hac.dropUnfence(ctx, l)
	}
	return nil
}

func (hac *HAController) releaseEvidence(l *live, ops []*operation) hold.Evidence {
	e := hold.Evidence{
		Moving: sets.New[string](), Denied: sets.New[string](), Attached: hac.attachedVolumes(l.node.Name),
		Clean: hac.nodeClean, Recovered: hac.recovered, Silent: hac.isSilent(l.node),
	}

	for _, op := range ops {
		if op.next.denied {
			e.Denied.Insert(op.pvs...)
		} else {
			e.Moving.Insert(op.pvs...)
		}
	}
	for _, va := range l.attachments() {
		if volume.Fenced(va) {
			e.Moving.Insert(pvOf(va))
		}
	}
	return e
}

// refuseUnfence removes an unfence annotation that gives no reason.
func (hac *HAController) refuseUnfence(ctx context.Context, l *live) error {
	value := l.node.Annotations[volume.AnnotationUnfence]
	patch := nodepatch.New(l.node)
	patch.RemoveAnnotation(volume.AnnotationUnfence)
	updated, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("removing annotation %s of node %s: %w", volume.AnnotationUnfence, l.node.Name, err)
	}

	l.putNode(updated, hac.drivers.Name())
	hac.event(updated, v1.EventTypeWarning, UnfenceRefusedEventReason,
		"Removed annotation %s=%q without releasing anything, because its value is blank or means no. To release the hold, check the node and give a reason as the value",
		volume.AnnotationUnfence, value)
	return nil
}

// withHandles adds the handles of migrated in-tree volumes, which older versions did not record. The hold takes a volume
// without a handle for deleted, and would release the node although it may still have the old mount.
func (hac *HAController) withHandles(ctx context.Context, rec volume.HoldRecord) (volume.HoldRecord, error) {
	rec.Volumes = slices.Clone(rec.Volumes)
	for i, v := range rec.Volumes {
		if v.Handle != "" {
			continue
		}
		handle, err := hac.handleOf(ctx, v.PV)
		if err != nil {
			return rec, err
		}
		rec.Volumes[i].Handle = handle
	}
	return rec, nil
}

// release writes what is left of the hold, which may be nothing.
func (hac *HAController) release(ctx context.Context, l *live, left []volume.HeldVolume) error {
	node := l.node

	// The storage must accept the node again before pods can be scheduled there, or their mounts would fail.
	if len(left) == 0 {
		if err := hac.unfence(ctx, node); err != nil {
			return err
		}
	}

	patch, err := l.hold.Reduce(left)
	if err != nil {
		return err
	}
	updated, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("releasing the hold of node %s: %w", node.Name, err)
	}

	l.putNode(updated, hac.drivers.Name())
	hac.refused.Forget(node.UID)
	if reason := hold.UnfenceReason(node); reason != "" {
		hac.event(node, v1.EventTypeNormal, UnfenceEventReason, "The node is considered clean of the volumes of %s, as annotated: %s", hac.drivers, reason)
	}
	if len(left) == 0 {
		hac.event(node, v1.EventTypeNormal, UnheldEventReason, "Pods may use volumes of %s here again", hac.drivers)
	}
	return nil
}

// dropUnfence removes the unfence annotation from a node that is not held, and lifts a fence that has lost its hold.
func (hac *HAController) dropUnfence(ctx context.Context, l *live) error {
	node := l.node
	if hold.IsCutOff(node, hac.drivers.Name()) {
		if err := hac.unfence(ctx, node); err != nil {
			return err
		}
	}

	patch, err := l.hold.Reduce(nil)
	if err != nil {
		return err
	}
	if _, err := hac.patchNode(ctx, patch); err != nil {
		return fmt.Errorf("removing annotation %s of node %s: %w", volume.AnnotationUnfence, node.Name, err)
	}
	hac.event(node, v1.EventTypeNormal, UnfenceEventReason, "The node is not held, so there was nothing to release: %s", hold.UnfenceReason(node))
	return nil
}

// errFenceInFlight delays the lifting of a fence until no call to fence can overtake it.
var errFenceInFlight = errors.New("a call to fence the node is still in flight")

// unfence restores the node's access before its hold is released.
func (hac *HAController) unfence(ctx context.Context, node *v1.Node) error {
	if !hac.isLeader() {
		return errNotLeader
	}

	var err error
	switch cutOff := hold.IsCutOff(node, hac.drivers.Name()); {
	case cutOff && !hac.fences.canLiftCutOff():
		// Releasing the hold would send pods to a node that the storage still refuses.
		err = errCannotLift
	case hac.fences.canLiftCutOff() && len(hac.slotsOf(node.Name)) > 0:
		// That call could arrive after the lift, and would cut off a node that has pods again.
		return errFenceInFlight
	default:
		ctx, cancel := context.WithTimeout(ctx, hac.fenceTimeout)
		defer cancel()
		err = hac.fences.lift(ctx, node.Name)
	}

	if err == nil {
		return nil
	}
	if errors.Is(err, volume.ErrAddressFenced) {
		if hac.shouldReport(node, move.HeldForAddress) {
			hac.event(node, v1.EventTypeNormal, UnfenceWaitsEventReason, "Pods are still kept off this node, since %v", err)
		}
		return err
	}
	if hac.shouldReport(node, ReasonUnfenceFailed) {
		hac.event(node, v1.EventTypeWarning, UnfenceFailedEventReason,
			"The storage still refuses this node, so pods are kept off it. Giving it access again failed, retrying: %v", err)
	}
	return fmt.Errorf("lifting the fence of node %s: %w", node.Name, err)
}
