package hacontroller

import (
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// step is what an operation does next.
type step string

const (
	stepWait        step = "wait"        // wait for an event, or until decision.wait has passed
	stepRefuse      step = "refuse"      // the move is blocked
	stepHold        step = "hold"        // keep new pods off the node
	stepEvict       step = "evict"       // evict the pods that are due
	stepDrained     step = "drained"     // the pods have stopped normally
	stepReady       step = "ready"       // wait until the peers would fence too
	stepRecord      step = "record"      // write the plan
	stepFence       step = "fence"       // revoke access; on a Ready node also evict
	stepPeers       step = "peers"       // wait until the peers have fenced
	stepPods        step = "pods"        // force-delete the pods
	stepAttachments step = "attachments" // delete the attachments
)

// view is the input of decide: what the API server has just shown, and the results of earlier attempts.
type view struct {
	now time.Time
	// responds is true if the node's kubelet can be asked to stop a pod. It is false if the Node does not exist.
	responds bool
	// held is true if the hold covers the operation's volumes. After the record it must list them as
	// fenced.
	held bool
	// stale is true if the move was decided for a failed node, and the node responds again.
	stale bool
	// awaitsPeers is true if the sidecars of other drivers have a part in the next step.
	awaitsPeers bool
	// veto is why no pod of the closure may be touched. It is checked only until the fence record is written.
	veto Reason
	// whyNotForce is why the pods must not be force-deleted, or "". It is what move.Choose, which this package calls the rule,
	// answers for pods that do not stop.
	whyNotForce Reason
	// acknowledgementLost is true if an attachment on which the attacher had to acknowledge the fence is gone, and the
	// machine is not off.
	acknowledgementLost bool

	pods []podView
	// unattached is true if the driver has no attachments.
	unattached bool
	// attachments counts the planned attachments that exist. deleting counts those with a deletion timestamp, unless they
	// are pinned, which means that the finalizer of a PinningFencer keeps them (pin.go).
	attachments, deleting int
	// leftover is true if the plan has no pods: they were deleted, but the volume is still attached.
	leftover bool
	// missing is true if a planned attachment was not found and there is no record yet.
	missing bool
	// recorded counts the attachments that have the fence record.
	recorded int
	// fenced counts the attachments whose fence the storage has acknowledged, or has nothing left to stop. It also counts
	// those whose fence is waived: the machine is off, so the move no longer waits for an answer (fence.go).
	fenced int
	// nextFence is the earliest time at which a failed fence is tried again, or a missing answer is waived.
	nextFence time.Time
}

// podView is one pod of the plan that still exists.
type podView struct {
	eviction
	// terminating is true if the pod has a deletion timestamp, or the activeDeadlineSeconds by which stopfirst.go stops it.
	terminating bool
	// forced is true if it was deleted without a grace period, so that only finalizers keep it.
	forced bool
}

// needsEviction reports whether the pod is neither stopping nor being asked to.
func (p podView) needsEviction() bool { return !p.terminating && !p.running }

// isDue reports whether the pod should be evicted now.
func (p podView) isDue(now time.Time) bool {
	return p.needsEviction() && !now.Before(p.next)
}

// decision is the next step, the reason for a refusal, and when to requeue (0: after the reconcile
// interval).
type decision struct {
	step   step
	reason Reason
	wait   time.Duration
	// denied is true while no pod is allowed to leave. The node is then not held for the operation.
	denied bool
}

// decide returns the next step of an operation. It is pure. Until the record is written, the
// operation can still be abandoned.
func decide(v view) decision {
	switch {
	case v.recorded > 0:
		return decideRecorded(v)
	case v.hasEnded():
		return decision{step: stepWait} // reportFinished sees the end
	case v.isDrained():
		return decision{step: stepDrained}
	case v.missing:
		// An attachment without a record would not be fenced, so the move must not begin without it.
		return decision{step: stepRefuse, reason: ReasonAttachmentUnknown, wait: time.Second}
	case v.stale:
		// The pods of a node that is back work. The next plan withdraws the move.
		return decision{step: stepWait}
	case v.veto != "":
		// The plan was made from caches, and the live objects forbid the move: a pod may have opted out, or a new one may
		// use the volume. A fence takes a volume from all its pods on the node, so none of them is touched.
		return decision{step: stepRefuse, reason: v.veto}
	case v.responds && v.allDenied():
		// No pod leaves, so a hold would take the node from the cluster for nothing.
		d := decideEvicting(v)
		d.denied = true
		return d
	case !v.held:
		// Without the hold, the successor could be scheduled to the failing node.
		return decision{step: stepHold}
	case v.responds && !v.leftover:
		return decideEvicting(v)
	default:
		return decideForcing(v)
	}
}

// hasEnded reports whether the attachments are gone or, for a driver that has none, the pods.
func (v view) hasEnded() bool {
	if v.unattached && len(v.pods) > 0 {
		return false
	}
	return v.attachments == 0
}

// isDrained reports whether only the kubelet's unmount is left. A leftover attachment is fenced instead, if it may be.
func (v view) isDrained() bool {
	if v.leftover && v.whyNotForce == "" {
		return false
	}
	return v.held && v.responds && len(v.pods) == 0
}

// allDenied reports whether the eviction of every pod has been denied until its deadline.
func (v view) allDenied() bool {
	mayLeave := func(p podView) bool { return p.terminating || !p.denied }
	return len(v.pods) > 0 && !slices.ContainsFunc(v.pods, mayLeave)
}

// decideEvicting evicts the pods that are due, and waits for the next retry or deadline. Only pods that were
// asked to stop, and have not, are forced.
func decideEvicting(v view) decision {
	var next time.Time
	stuck := true
	for _, p := range v.pods {
		switch {
		case p.deadline.IsZero(), p.isDue(v.now):
			return decision{step: stepEvict}
		case p.terminating && p.isOverdue(v.now):
			continue
		case p.terminating:
			next = move.Earlier(next, p.deadline)
		case !p.running:
			next = move.Earlier(next, p.next)
		}
		stuck = false
	}

	switch {
	case !stuck:
		return decision{step: stepWait, wait: max(next.Sub(v.now), 0)}
	case v.whyNotForce != "":
		return decision{step: stepRefuse, reason: ReasonNotStopped}
	default:
		return decideForcing(v)
	}
}

// decideForcing begins to remove pods without their node. Without attachments there is nothing to fence or to
// record, and the rule allows it only if the machine is off, or the hold has kept the volumes off it.
func decideForcing(v view) decision {
	switch {
	case v.whyNotForce != "":
		return decision{step: stepRefuse, reason: v.whyNotForce}
	case v.unattached:
		return decideRemoval(v)
	case v.awaitsPeers:
		// A fence that frees no pod would only cut the pod off from some of its volumes.
		return decision{step: stepReady, reason: ReasonPeerFence}
	default:
		return decision{step: stepRecord}
	}
}

// decideRecorded handles an operation that has a record and must run to completion.
func decideRecorded(v view) decision {
	switch {
	case v.recorded < v.attachments:
		// A volume without the record could be published to the node again right after its fence. Our attacher publishes no
		// VolumeAttachment that has the record, and the finalizer of a PinningFencer is written together with it.
		return decision{step: stepRecord}
	case v.whyNotForce == ReasonTaintRemoved:
		// The power fence has switched the machine off, but its out-of-service taint is missing, and no storage fence can
		// take its place. The move waits until the power fence has set the taint again.
		return decision{step: stepRefuse, reason: v.whyNotForce}
	case v.whyNotForce != "" && v.whyNotForce != ReasonUnsafeVolume:
		// The move began with a fence or with a machine that was off, and now has neither: the machine may have started, or
		// a new leader may have other flags. Deleting the pods would allow a second writer. With ReasonUnsafeVolume the
		// attachments still have their fences, so those are completed below.
		return decision{step: stepRefuse, reason: ReasonNoFence}
	case !v.held:
		// The hold must list the volumes as fenced first, or it could end while the node still has the old mounts.
		return decision{step: stepHold}
	case v.fenced < v.attachments:
		// Deleting a pod or an attachment now would let a second node write beside the first.
		return decision{step: stepFence, wait: fenceWait(v)}
	case v.acknowledgementLost:
		// A VolumeAttachment has vanished before the pods, which does not show whether the driver has detached its volume.
		// The old pod may still write, so no pod of the move is deleted until the machine is off.
		return decision{step: stepRefuse, reason: ReasonProofLost}
	case v.whyNotForce != "" && v.responds:
		// The machine was off when the record was written, and has started since. Its kubelet must stop the pods.
		return decideEvicting(v)
	case v.whyNotForce != "" && v.awaitsPeers:
		return decision{step: stepPeers, reason: ReasonPeerFence}
	case v.whyNotForce != "":
		// A pod can write a volume that no fence covers, such as a hostPath, and the machine does not count as off. The pod
		// may still run, so its successor would be a second writer of that volume.
		return decision{step: stepRefuse, reason: v.whyNotForce}
	default:
		return decideRemoval(v)
	}
}

// decideRemoval deletes the pods, and then the attachments.
func decideRemoval(v view) decision {
	switch {
	case slices.ContainsFunc(v.pods, func(p podView) bool { return !p.forced }):
		return decision{step: stepPods}
	case len(v.pods) > 0:
		// Finalizers keep a pod. While it exists, kube-controller-manager may want its volume on this node, and would
		// replace a deleted VolumeAttachment. The new one has no record, so the old mount could get its access back.
		return decision{step: stepRefuse, reason: ReasonFinalizers}
	case v.deleting < v.attachments:
		return decision{step: stepAttachments}
	default:
		return decision{step: stepWait}
	}
}

// fenceWait is the time until the next retry of a fence or, on a Ready node, of an eviction.
func fenceWait(v view) time.Duration {
	next := v.nextFence
	for _, p := range v.pods {
		if v.responds && p.needsEviction() {
			next = move.Earlier(next, p.next)
		}
	}

	if next.IsZero() {
		return 0
	}
	return max(next.Sub(v.now), time.Millisecond)
}

// viewOf collects the input of decide for op.
func (hac *HAController) viewOf(op *operation, l *live) view {
	v := view{
		now:         hac.clock.Now(),
		responds:    l.responds(),
		stale:       l.isBack() && op.isForFailedNode(),
		whyNotForce: hac.applyRule(op, l, ifPodsDoNotStop),
		awaitsPeers: hac.awaitsPeers(op, l),
		unattached:  !op.hasAttachments(),
		attachments: len(op.vas),
		leftover:    len(op.planned) == 0,
		missing:     op.record == nil && op.incomplete,
		// A Node that does not exist cannot be held, and nothing is scheduled there.
		held: l.node == nil || hac.isHeldFor(l, op),
	}

	if op.record == nil {
		_, veto := hac.findVeto(op, l)
		v.veto = veto.Reason
	}

	op.progress.mu.Lock()
	defer op.progress.mu.Unlock()
	off := hac.whyOff(op, l) != ""
	v.acknowledgementLost = !off && op.hasLostAcknowledgement()
	for _, va := range op.vas {
		if va.DeletionTimestamp != nil && hac.fences.pinnerOf(va) == nil {
			v.deleting++
		}
		if volume.Fenced(va) {
			v.recorded++
		}

		f := op.progress.fences[va.UID]
		if f == nil {
			f = &fencing{}
		}

		// A waiver ends if the machine starts again, because it can then write again.
		acknowledged := f.acked && !f.running
		waived := off && f.isWaived(v.now)
		if acknowledged || waived || hac.hasNothingLeftToFence(l, op, va) {
			v.fenced++
			continue
		}

		if !f.running {
			v.nextFence = move.Earlier(v.nextFence, f.next)
		}
		if off {
			v.nextFence = move.Earlier(v.nextFence, f.waivedAt)
		}
	}

	for _, pod := range op.pods {
		v.pods = append(v.pods, podView{eviction: op.progress.evictions[pod.UID], terminating: move.IsStopping(pod), forced: move.IsForced(pod)})
	}
	return v
}
