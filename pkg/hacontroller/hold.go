package hacontroller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Backoff for restoring a hold that was removed.
const (
	holdRetryBase = time.Second
	holdRetryMax  = time.Minute
)

// holdNode keeps new pods off the node before the first pod leaves, with a taint and an annotation of the
// same key. The patched Node counts as a live read, so the waiting operations get their next step
// right away.
func (hac *HAController) holdNode(ctx context.Context, l *live, ops []*operation) error {
	waiting := hac.listDueForHold(l, ops)
	if len(waiting) == 0 {
		return nil
	}

	more, err := hac.volumesToHold(ctx, waiting)
	if err != nil {
		return err
	}

	patch, err := l.hold.Extend(more, metav1.NewTime(hac.clock.Now()))
	if err != nil {
		hac.refuse(ctx, l.node, unreadableHold, RefusedEventReason)
		return fmt.Errorf("holding node %s: %w", l.node.Name, err)
	}

	before := l.node
	holdBefore := l.hold
	responded := l.responds()
	node, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("holding node %s: %w", l.node.Name, err)
	}
	l.putNode(node, hac.drivers.Name())

	for _, op := range waiting {
		hac.noteHeld(ctx, l, op, holdBefore)
	}

	if l.responds() != responded {
		// The patch has returned a newer Node than the one from which the steps were decided. If the node has just come
		// back, those steps would fence or evict pods that work. So none of them runs before the next live read.
		for _, op := range ops {
			op.next = decision{step: stepWait}
			op.outdated = true
		}
	}

	hac.reportHold(before, node)
	return nil
}

// listDueForHold returns the operations whose next step is a hold, and makes those wait whose last one was removed.
func (hac *HAController) listDueForHold(l *live, ops []*operation) (waiting []*operation) {
	for _, op := range ops {
		if op.next.denied {
			op.progress.holds = 0 // the hold is released, not lost
		}
		if op.next.step != stepHold {
			continue
		}

		// Another controller may remove each hold at once: that must not become a hot loop.
		if pause := op.progress.nextHold.Sub(hac.clock.Now()); pause > 0 && !l.hold.Covers(op.pvs) {
			op.next.wait = pause
			continue
		}
		waiting = append(waiting, op)
	}
	return waiting
}

// noteHeld decides an operation's next step after its hold was written. holdBefore is the node's hold until then.
func (hac *HAController) noteHeld(ctx context.Context, l *live, op *operation, holdBefore hold.Hold) {
	p := op.progress
	pause := retryBase
	if !holdBefore.Covers(op.pvs) {
		if p.holds > 0 {
			hac.refuse(ctx, l.node, holdLost, RefusedEventReason)
		}
		pause = backoff.Exponential(holdRetryBase, holdRetryMax, p.holds+1)
		p.nextHold = hac.clock.Now().Add(pause)
		p.holds++
	}

	hac.reached(ctx, p, op.pvs, MilestoneHeld)
	op.next = decide(hac.viewOf(op, l))
	if op.next.step == stepHold {
		op.next.wait = pause // a webhook has dropped the hold, or the node was rebooted
	}
}

// reportHold records the events of a new or extended hold. before is the Node without that change.
func (hac *HAController) reportHold(before, node *v1.Node) {
	if !hold.Exists(before, hac.drivers.Name()) {
		hac.event(node, v1.EventTypeWarning, HeldEventReason,
			"Pods are kept off this node, since volumes of %s are being moved off it", hac.drivers)
	}
	if reason := hold.UnfenceReason(before); reason != "" {
		hac.event(node, v1.EventTypeWarning, UnfenceOutdatedEventReason,
			"Removed annotation %s (%s): more volumes were held or fenced after it was set. Check the node again, then annotate it again",
			volume.AnnotationUnfence, reason)
	}
}

// volumesToHold lists the volumes of a node's operations. A fence of the whole node also cuts off those of the
// pods that stay, so the node must be clean of them too before the fence is lifted.
func (hac *HAController) volumesToHold(ctx context.Context, ops []*operation) (volumes []volume.HeldVolume, err error) {
	fenced := map[string]bool{}
	for _, op := range ops {
		for _, pv := range op.pvs {
			fenced[pv] = op.record != nil
		}
	}

	// A network fence blocks the node's addresses, so it also cuts off volumes that are in no move, even those of
	// another driver of the same storage cluster. Their old mounts could write again once the fence is lifted, so the
	// hold lists them as fenced too.
	for _, va := range hac.caches.vasByNode(ops[0].node) {
		cutOff := slices.ContainsFunc(ops, func(op *operation) bool { return op.hasNetworkFence(va.Spec.Attacher) || hac.sharesBlocklist(op, va) })
		if cutOff && pvOf(va) != "" {
			fenced[pvOf(va)] = true
		}
	}

	for _, pv := range slices.Sorted(maps.Keys(fenced)) {
		handle, err := hac.handleOf(ctx, pv)
		if err != nil {
			return nil, err
		}
		volumes = append(volumes, volume.HeldVolume{PV: pv, Handle: handle, Fenced: fenced[pv]})
	}
	return volumes, nil
}

// sharesBlocklist reports whether an operation's fence also cuts off an attachment of another of the drivers.
func (hac *HAController) sharesBlocklist(op *operation, other *storagev1.VolumeAttachment) bool {
	clusterOf := func(va *storagev1.VolumeAttachment) string {
		pv, _ := hac.caches.pvLister.Get(pvOf(va)) // nil if it is missing
		return hold.ClusterOf(pv)
	}
	cluster := clusterOf(other)
	return cluster != "" && hac.handles(other) && slices.ContainsFunc(op.vas, func(va *storagev1.VolumeAttachment) bool {
		return op.hasNetworkFence(va.Spec.Attacher) && clusterOf(va) == cluster
	})
}

// handleOf returns the volume handle, or "" if the PersistentVolume is gone.
func (hac *HAController) handleOf(ctx context.Context, name string) (volume.Handle, error) {
	pv, err := hac.caches.pvLister.Get(name)
	if err != nil {
		pv, err = get(ctx, hac.client.CoreV1().PersistentVolumes().Get, "PersistentVolume", name)
	}
	if source := kube.CSISource(pv); source != nil {
		return hac.drivers.Join(source.Driver, source.VolumeHandle), nil
	}
	return "", err
}

// isHeldFor reports whether the node's hold suffices for an operation's next step. It must name the volumes as fenced
// before the fence is set, or a crash in between would let them return to a node that still has their old mounts.
func (hac *HAController) isHeldFor(l *live, op *operation) bool {
	if hac.needsFencedHold(l, op) {
		return l.hold.CoversAsFenced(op.pvs)
	}
	return l.hold.Covers(op.pvs)
}
