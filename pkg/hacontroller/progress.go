package hacontroller

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The milestones of an operation, in their order; label of the histogram.
const (
	MilestoneHeld       = "held"
	MilestoneAsked      = "asked"
	MilestoneRecorded   = "recorded"
	MilestoneFenced     = "fenced"
	MilestonePodDeleted = "pod-deleted"
	MilestonePodsGone   = "pods-gone"
	MilestoneVADeleted  = "va-deleted"
	MilestoneDone       = "done"
)

// StepEvent reports that an operation has reached a milestone.
type StepEvent struct {
	// Step is a Milestone constant.
	Step string
	Node string
	// PVs are the volumes of the closure.
	PVs []string
	// At is when the step was acknowledged, by the controller's clock, and
	// Since the time from the signal until then.
	At    time.Time
	Since time.Duration
}

// progressKey is the node and the first volume of an operation. A volume that is attached again, and fails
// again, gets a new one.
type progressKey struct {
	node, pv   string
	attachment types.UID
}

// progress is an operation's in-memory state between reconciles. Losing it only costs time.
type progress struct {
	node     string
	received time.Time

	// Only the node's worker uses the fields before mu.
	holds    int       // how often the hold was written
	nextHold time.Time // when it may be written again
	// nodeResponded is what was last known of the node while its Node existed.
	nodeResponded bool
	// deletedAt is when all attachments were first found to be deleted.
	deletedAt time.Time
	// deletedInOldBoot is true if they were deleted before the node rebooted, so that the new boot has not mounted them.
	deletedInOldBoot bool
	// removingSince is when the pods were first due to be deleted by force.
	removingSince time.Time
	// readDespiteOutageAt is when a live read first worked while the API server was reported to be down, or zero.
	readDespiteOutageAt time.Time
	// steppingDownSince is when each pod's time to step down began.
	steppingDownSince map[types.UID]time.Time
	// queuedPods is the largest number of pods that Kubernetes may have been deleting at once.
	queuedPods int

	mu sync.Mutex

	// seen has the time from received until each milestone that was reached.
	seen map[string]time.Duration
	// podNames and claims are what the operation moves, as NAMESPACE/NAME. The pods stay after they are gone.
	podNames, claims sets.Set[string]

	// shown is what status reports about the operation.
	shown shown
	// span is nil before the first milestone and after the end.
	span trace.Span
	// failures counts the consecutive reconciles in which the step failed.
	failures int

	// evictions are by the UID of the pod, and fences by that of the VolumeAttachment.
	evictions map[types.UID]eviction
	fences    map[types.UID]*fencing
	// awaited has the UIDs of the pods and attachments that are gone when the operation ends.
	awaited []types.UID
	// detaching are the PersistentVolumes of those attachments, and pvs are all volumes of the operation.
	detaching, pvs []string
	// detachedAt is when the attachments were first found gone while the Node's status still listed the
	// volumes.
	detachedAt      time.Time
	overdueReported bool
	// watchUntil is when to stop waiting for the end of an operation without a record; zero for never.
	watchUntil time.Time
}

// watchForEnd lets reportFinished report the end of op, however long that takes.
func (p *progress) watchForEnd(op *operation) { p.watchForEndUntil(op, time.Time{}) }

// watchForEndUntil is watchForEnd with a time at which it gives up, or zero.
func (p *progress) watchForEndUntil(op *operation, until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.watchUntil = until
	p.pvs = op.pvs
	p.awaited = nil
	p.detaching = nil
	for _, t := range op.targets {
		if t.VolumeAttachmentUID == "" || len(t.StayingPodUIDs) > 0 {
			p.awaited = append(p.awaited, t.PodUIDs...)
		} else {
			p.awaited = append(p.awaited, t.VolumeAttachmentUID)
			p.detaching = append(p.detaching, t.PV)
		}
	}
}

// observe updates the progress from a live read.
func (p *progress) observe(op *operation, l *live) {
	if l.node != nil {
		p.nodeResponded = l.responds()
	} else if op.record == nil {
		p.nodeResponded = !op.isForFailedNode()
	}

	if op.record != nil {
		p.watchForEnd(op) // it ends with its attachments, however they go
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pod := range op.pods {
		if move.IsStopping(pod) && p.evictions[pod.UID].attempts > 0 {
			delete(p.evictions, pod.UID) // another client has deleted it, and its time to stop begins now
		}
		p.podNames.Insert(move.PodName(pod))
		for _, claim := range kube.ClaimNames(pod) {
			p.claims.Insert(pod.Namespace + "/" + claim)
		}
	}

	if op.record == nil {
		// If there was a record, it has been removed, and the volumes may have been published to the node again since. An
		// earlier acknowledgement then shows nothing, and would let the next record delete the pods without a fence.
		clear(p.fences)
	}
}

// fencing is the state of one attachment's fence.
type fencing struct {
	// running is true while the Fencer is being called.
	running bool
	// acked is true once the storage has acknowledged that the node cannot write.
	acked bool
	// attempts counts the calls so far, and next is when the next one may begin.
	attempts int
	next     time.Time
	// err is the answer to the last attempt.
	err error
	// waivedAt is when the move stops waiting for this fence, because the machine is off. It is zero while it may run.
	waivedAt time.Time
}

// isWaived reports whether the move may go on without this fence, provided that the machine is off.
func (f *fencing) isWaived(now time.Time) bool {
	return !f.waivedAt.IsZero() && !now.Before(f.waivedAt)
}

// acknowledged reports whether the storage has acknowledged all fences. The caller holds progress.mu.
func (op *operation) acknowledged() bool {
	return len(op.vas) > 0 && !slices.ContainsFunc(op.vas, func(va *storagev1.VolumeAttachment) bool {
		f := op.progress.fences[va.UID]
		return f == nil || !f.acked
	})
}

// progressOf finds or begins the progress of an operation.
func (hac *HAController) progressOf(key progressKey, received time.Time) *progress {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	p := hac.progress[key]
	if p == nil {
		p = &progress{
			node: key.node, received: received,
			podNames: sets.New[string](), claims: sets.New[string](),
			steppingDownSince: map[types.UID]time.Time{},
			seen:              map[string]time.Duration{}, evictions: map[types.UID]eviction{}, fences: map[types.UID]*fencing{},
		}
		hac.progress[key] = p
	}
	return p
}

// pruneProgress forgets the operations of node that are not in keep.
func (hac *HAController) pruneProgress(node string, keep map[*progress]bool) {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	for key, p := range hac.progress {
		if p.node == node && !keep[p] {
			hac.traceEnd(p, "withdrawn")
			delete(hac.progress, key)
		}
	}
}

// reached reports a milestone, once for each operation.
func (hac *HAController) reached(ctx context.Context, p *progress, pvs []string, step string) {
	now := hac.clock.Now()
	since := now.Sub(p.received)

	p.mu.Lock()
	if _, known := p.seen[step]; known {
		p.mu.Unlock()
		return
	}
	p.seen[step] = since

	// The span starts at the first milestone, so that a mere refusal has none, and is dated back to the signal.
	if p.span == nil {
		_, p.span = hac.tracer.Start(ctx, "failover", trace.WithNewRoot(), trace.WithTimestamp(p.received), trace.WithAttributes(
			attribute.String("k8s.node.name", p.node),
			attribute.String("csi.driver", hac.drivers.Name()),
			attribute.StringSlice("k8s.persistentvolumes", pvs),
		))
	}
	p.span.AddEvent(step, trace.WithTimestamp(now))
	pods := sets.List(p.podNames)
	claims := sets.List(p.claims)
	p.mu.Unlock()

	hac.metrics.steps.WithLabelValues(step).Observe(since.Seconds())
	klog.FromContext(ctx).Info("Failover step", "step", step, "pods", pods, "claims", claims, "persistentVolumes", pvs, "sinceSignal", since)
	if hac.observer != nil {
		hac.observer(StepEvent{Step: step, Node: p.node, PVs: pvs, At: now, Since: since})
	}
}

// timeline is the operation so far, for its last log line.
func (p *progress) timeline() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[string]string, len(p.seen))
	for step, d := range p.seen {
		out[step] = d.Round(time.Millisecond).String()
	}
	return out
}

// traceEnd ends the span of p, if any. why is the error status of an operation that did not finish.
func (hac *HAController) traceEnd(p *progress, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.span == nil {
		return
	}
	if _, done := p.seen[MilestoneDone]; !done {
		p.span.SetStatus(codes.Error, why)
	}
	p.span.End(trace.WithTimestamp(hac.clock.Now()))
	p.span = nil
}

// endTraces ends the spans of the operations that the end of Run leaves to the next
// leader.
func (hac *HAController) endTraces() {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	for _, p := range hac.progress {
		hac.traceEnd(p, "left to the next leader")
	}
}

// stillReportedAfter is how long a Node's status may list a detached volume before a warning is
// emitted. kube-controller-manager checks every minute.
const stillReportedAfter = 2 * time.Minute

// reportFinished reports the node's finished operations, and drops the progress of those that are
// neither in ops nor watched. It returns whether any is still watched.
func (hac *HAController) reportFinished(ctx context.Context, node string, ops []*operation) (watching bool) {
	existing := hac.cachedUIDs(node)
	keep := map[*progress]bool{}
	for _, op := range ops {
		keep[op.progress] = true
	}

	hac.mu.Lock()
	all := maps.Clone(hac.progress)
	hac.mu.Unlock()

	attached := sync.OnceValue(func() sets.Set[string] { return hac.attachedVolumes(node) })
	destinations := sync.OnceValue(func() map[string]string { return hac.destinations(node) })
	for _, p := range all {
		if p.node != node || keep[p] {
			continue
		}

		p.holds = 0 // the hold of a move that has left the plan may be released, and is not lost then
		p.mu.Lock()
		p.shown.withdraw(existing)
		awaited := p.awaited
		detaching := p.detaching
		pvs := p.pvs
		watched := p.watchUntil.IsZero() || hac.clock.Now().Before(p.watchUntil)
		finishing := len(pvs) > 0 && watched
		p.mu.Unlock()

		if !finishing {
			continue
		}
		if existing.HasAny(awaited...) || hac.stillReported(p, detaching, attached()) {
			keep[p] = true
			watching = true
			continue
		}

		hac.reached(ctx, p, pvs, MilestoneDone)
		hac.reportDone(ctx, p, pvs, destinations())
		if hac.recordsMoves {
			hac.recordMove(ctx, p, pvs, destinations())
		}
	}

	hac.pruneProgress(node, keep)
	return watching
}

// stillReported reports whether the Node's volumesAttached still lists a detached volume, which keeps
// kube-controller-manager from attaching it elsewhere. Reattached volumes do not count.
func (hac *HAController) stillReported(p *progress, pvs []string, attached sets.Set[string]) bool {
	node, err := hac.caches.nodeLister.Get(p.node)
	if err != nil {
		return false // The Node is gone, and its status with it.
	}

	listed := slices.DeleteFunc(slices.Clone(pvs), func(name string) bool {
		pv, _ := hac.caches.pvLister.Get(name) // nil if it is missing
		source := kube.CSISource(pv)
		if source == nil || attached.Has(name) {
			return true
		}
		unique := volume.UniqueName(source.Driver, volume.Handle(source.VolumeHandle))
		return !slices.ContainsFunc(node.Status.VolumesAttached, func(a v1.AttachedVolume) bool { return a.Name == unique })
	})

	if len(listed) == 0 {
		return false
	}
	if p.overdue(hac.clock.Now()) {
		hac.event(kube.NodeReference(p.node), v1.EventTypeWarning, StillReportedEventReason,
			"Volumes %v are detached from this node, but kube-controller-manager still reports them in status.volumesAttached and attaches them to no other node. Reboot this node", listed)
	}
	return true
}

// overdue returns true once, stillReportedAfter after its first call.
func (p *progress) overdue(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.detachedAt.IsZero() {
		p.detachedAt = now
	}
	if p.overdueReported || now.Sub(p.detachedAt) < stillReportedAfter {
		return false
	}
	p.overdueReported = true
	return true
}
