package resizer

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const movingMessage = "Waiting until the volume has been moved off its failed node."

// begin orders a call with the others on the volume. The claim is woken if it has to wait.
func (c *Controller) begin(loop *controlloop.Loop, b *binding, kind order.Kind) (end func(), err error) {
	key := b.key
	end, busy := c.cfg.Order.Begin(order.Call{Kind: kind, Volumes: []volume.Handle{b.handle()}, Wake: func() { loop.Wake(key) }})
	if busy != nil {
		return nil, controlloop.After(recheck, nil)
	}
	return end, nil
}

// needsOffline reports whether the volume must be unused for the next call.
func (e *expander) needsOffline(b *binding, x *expansion, size resource.Quantity) bool {
	if e.cfg.IgnoreUse || e.nodeOnly || x.reply.GetCapacityBytes() >= size.Value() {
		return false
	}
	// A volume that has the size already is only asked about.
	return x.offline || e.cfg.Capabilities().OfflineOnly && b.pv.Spec.Capacity.Storage().Cmp(size) < 0
}

// awaitTurn returns without an error if the volume may be expanded now. Call end afterwards.
func (e *expander) awaitTurn(ctx context.Context, b *binding, offline bool) (end func(), err error) {
	if e.cfg.Moving(b.handle()) {
		return nil, e.reportWait(ctx, b, v1.EventTypeNormal, ReasonResizing, movingMessage)
	}
	if !offline {
		return e.begin(e.loop, b, order.Change)
	}
	// The reservation comes first, so that no unpublish and no end of a pod is missed.
	cancel, _ := e.begin(e.loop, b, order.AwaitUnpublish)
	e.reservations.Store(b.key, cancel)
	if end, err = e.begin(e.loop, b, order.ExpandOffline); err != nil {
		return nil, err
	}
	if !e.inUse(b) {
		e.takeReservation(b.key)()
		return end, nil
	}
	end()
	return nil, e.reportWait(ctx, b, v1.EventTypeWarning, ReasonResizeFailed,
		"The volume is in use, and driver "+e.cfg.DriverName+" can expand it only offline. Stop the pods that use the claim until the volume has been detached.")
}

// reportWait shows on the claim why its expansion does not begin. The size is not recorded, so the user can still
// change it.
func (e *expander) reportWait(ctx context.Context, b *binding, eventType, reason, message string) error {
	if shown := findCondition(b.claim, v1.PersistentVolumeClaimResizing); shown == nil || shown.Message != message {
		if err := e.recordIntent(ctx, b, func(claim *v1.PersistentVolumeClaim) {
			setCondition(claim, v1.PersistentVolumeClaimResizing, "", message)
		}); err != nil {
			return err
		}
		e.cfg.Recorder.Event(b.claim, eventType, reason, message)
	}
	return controlloop.After(recheck, nil)
}

func (e *expander) inUse(b *binding) bool {
	if e.cfg.Published != nil {
		return e.cfg.Published(b.handle())
	}
	return slices.ContainsFunc(e.podsByClaim(b.key), usesVolumes)
}

func usesVolumes(pod *v1.Pod) bool {
	return pod != nil && pod.Spec.NodeName != "" && !kube.Finished(pod)
}

// onPod wakes the claims that wait for the end of a pod.
func (e *expander) onPod(before, after *v1.Pod) {
	if !usesVolumes(before) || usesVolumes(after) {
		return
	}
	for _, name := range kube.ClaimNames(before) {
		if _, waits := e.reservations.Load(before.Namespace + "/" + name); waits {
			e.loop.Wake(before.Namespace + "/" + name)
		}
	}
}

// takeReservation returns the function that cancels the claim's reservation, if it has one.
func (e *expander) takeReservation(key string) (cancel func()) {
	if cancel, ok := e.reservations.LoadAndDelete(key); ok {
		return cancel.(func())
	}
	return func() {}
}

func (e *expander) cancelReservations() {
	for _, cancel := range e.reservations.Range {
		cancel.(func())()
	}
}
