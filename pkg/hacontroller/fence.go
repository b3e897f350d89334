package hacontroller

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// This file has the storage cut a node off from the volumes of a move, whose record is written (record.go). No pod is
// deleted before each fence is acknowledged, or waived because the machine is off: decide.go waits for that.

const (
	fenceRetryBase = time.Second
	fenceRetryMax  = time.Minute
	// The pods of a machine that is off wait for its storage fence this long, or for this many failed calls. Then the
	// fence is waived. A call that is still running goes on, because the machine may only be hibernated.
	offFenceWait     = 10 * time.Second
	offFenceAttempts = 2
)

// fence starts the calls to the Fencers that are due. They run in goroutines, callsPerNode at a time, so that slow
// storage delays no other node.
func (hac *HAController) fence(ctx context.Context, l *live, op *operation) error {
	// The Fencer is called outside write, so the Lease is checked here. Another leader may have lifted the fence.
	if !hac.isLeader() {
		return errNotLeader
	}

	for _, pod := range hac.waiting(op) {
		if hac.shouldReport(pod, move.StepDetaching) {
			hac.event(pod, v1.EventTypeWarning, WaitsEventReason,
				"Its volume is still attached to node %s, from which it is inaccessible; the volume is being taken off that node", op.node)
		}
	}

	now := hac.clock.Now()
	off := hac.whyOff(op, l) != ""

	p := op.progress
	p.mu.Lock()
	for _, va := range op.vas {
		f := p.fences[va.UID]
		if f == nil {
			f = &fencing{}
			p.fences[va.UID] = f
		}

		// The pods may be deleted as soon as the wait for this fence is given up, so the next step is due at once.
		hasFencer := op.fencerOf(va) != nil
		if waivedNow := f.updateWaiver(off, hasFencer, now); waivedNow {
			op.outdated = true
		}

		// The driver's attacher has answered on the VolumeAttachment. The next call only reads that, and needs no backoff.
		if op.showsAnswer(va) {
			f.next = time.Time{}
		}

		if hasFencer && f.isDue(now) {
			f.running = true
			hac.calls.Go(func() { hac.fenceOne(ctx, op, va, f) })
		}
	}
	p.mu.Unlock()

	return hac.evictDuringFence(ctx, l, op, now)
}

// updateWaiver sets the time from which the move no longer waits for this fence. It reports whether it has just given up
// on a fence that cannot succeed.
func (f *fencing) updateWaiver(machineIsOff, hasFencer bool, now time.Time) (waivedNow bool) {
	// The machine may run, so only the storage's acknowledgement counts.
	if !machineIsOff {
		f.waivedAt = time.Time{}
		return false
	}

	// A machine that is off writes nothing, so its pods need not wait for a fence that is missing or keeps failing.
	if !hasFencer || f.attempts >= offFenceAttempts {
		waivedNow = !f.isWaived(now)
		f.waivedAt = now
		return waivedNow
	}

	// Otherwise the storage gets a short time to answer, in case the machine has only hibernated.
	if f.waivedAt.IsZero() {
		f.waivedAt = now.Add(offFenceWait)
	}
	return false
}

// evictDuringFence also evicts the pods if their node responds, because some storage acknowledges a fence only after the
// unmount. It sets when the operation is due again.
func (hac *HAController) evictDuringFence(ctx context.Context, l *live, op *operation, now time.Time) (err error) {
	// The successor of a pod with a shared disk would not wait for the fence. And a pod that still serves is better
	// than none, since no successor can start while the fence fails. So their node is treated as one that cannot be asked.
	v := hac.viewOf(op, l)
	v.responds = v.responds && !hac.hasSharedDisk(op) && !slices.ContainsFunc(op.pods, stillServes)

	if v.responds && slices.ContainsFunc(v.pods, func(p podView) bool { return p.isDue(now) }) {
		err = hac.evictPods(ctx, l, op)
	}

	op.next.wait = fenceWait(v)
	return err
}

// stillServes reports whether a pod passes its probes, as one does that has outlived its node's absence.
func stillServes(pod *v1.Pod) bool { return pod.DeletionTimestamp == nil && move.PassesProbes(pod) }

// isDue reports whether the Fencer should be called now.
func (f *fencing) isDue(now time.Time) bool { return !f.acked && !f.running && !now.Before(f.next) }

// fenceOne calls the Fencer for one attachment, and then requeues the node.
func (hac *HAController) fenceOne(ctx context.Context, op *operation, va *storagev1.VolumeAttachment, f *fencing) {
	err := hac.callFencer(ctx, op.fencerOf(va), va)

	now := hac.clock.Now()
	p := op.progress
	p.mu.Lock()
	// Only this lets decide go on to delete the pods and attachments.
	f.acked = err == nil
	f.err = err
	f.attempts++
	pause := backoff.Exponential(fenceRetryBase, fenceRetryMax, f.attempts)
	f.next = now.Add(pause)
	all := op.acknowledged()
	state := *f
	p.mu.Unlock()

	// The fence counts as running until its milestone is reported, so that no later step overtakes it.
	if all && ctx.Err() == nil {
		hac.reached(ctx, p, op.pvs, MilestoneFenced)
	}
	p.mu.Lock()
	f.running = false
	p.mu.Unlock()

	if ctx.Err() != nil {
		return
	}

	switch {
	case err != nil && pins(op.fencerOf(va)) && !p.reachedAt(MilestonePodsGone).IsZero():
		// This Fencer waits for an answer on the VolumeAttachment, which was let go after a waiver. That is no failure.
		hac.queue.Add(op.node)
	case errors.Is(err, errNotLeader):
		hac.queue.AddAfter(op.node, hac.interval) // by then this process may lead again
	case err != nil:
		hac.fenceFailed(ctx, op, va, err, state)
		if !state.waivedAt.IsZero() {
			pause = 0 // this failure may be the one after which the fence is waived
		}
		hac.queue.AddAfter(op.node, pause)
	default:
		hac.queue.Add(op.node)
	}
}

// slotsOf bounds the fences that are in flight for a node. Unlike a semaphore, a channel also shows whether there are any.
func (hac *HAController) slotsOf(node string) chan struct{} {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if hac.slots[node] == nil {
		hac.slots[node] = make(chan struct{}, callsPerNode)
	}
	return hac.slots[node]
}

// callFencer waits for a free slot, and calls the Fencer with a timeout.
func (hac *HAController) callFencer(ctx context.Context, fencer Fencer, va *storagev1.VolumeAttachment) error {
	// A PinningFencer only waits for the driver's attacher, which has its own limit, so it needs no slot.
	if !pins(fencer) {
		slots := hac.slotsOf(va.Spec.NodeName)
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	// The wait for a slot can be long, and the Lease may have been lost meanwhile.
	if !hac.isLeader() {
		return errNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, hac.fenceTimeout)
	defer cancel()
	return runner.Recover(klog.FromContext(ctx), hac.metrics.panics, func() error { return fencer.Fence(ctx, va.DeepCopy()) })
}

// fenceFailed logs a failed fence, and emits events at attempts 1, 2, 4, 8 and so on.
func (hac *HAController) fenceFailed(ctx context.Context, op *operation, va *storagev1.VolumeAttachment, err error, f fencing) {
	consequence := "nothing is deleted until a retry succeeds"
	if !f.waivedAt.IsZero() {
		consequence = "the move goes on while the machine is off"
	}
	klog.FromContext(ctx).Error(err, "Failed to fence a volume; "+consequence, "volumeAttachment", va.Name, "tries", f.attempts)

	if bits.OnesCount(uint(f.attempts)) != 1 {
		return
	}
	const format = "Fencing volume %s on node %s failed (attempt %d); %s: %v"
	hac.event(va, v1.EventTypeWarning, FenceFailedEventReason, format, pvOf(va), op.node, f.attempts, consequence, err)
	for _, pod := range slices.Concat(op.pods, hac.waiting(op)) {
		hac.event(pod, v1.EventTypeWarning, FenceFailedEventReason, format, pvOf(va), op.node, f.attempts, consequence, err)
	}
}

// waiting lists the pods on other nodes that wait for the operation's volumes.
func (hac *HAController) waiting(op *operation) (pods []*v1.Pod) {
	for _, pod := range hac.caches.pendingPods("") {
		if pod.Spec.NodeName != op.node && hac.volumesOf(pod).HasAny(op.pvs...) {
			pods = append(pods, pod)
		}
	}
	return pods
}
