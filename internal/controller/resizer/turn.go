package resizer

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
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

// awaitTurn returns without an error if the volume may be expanded now. Call end afterwards.
func (e *expander) awaitTurn(b *binding, x *expansion) (end func(), err error) {
	if e.cfg.Moving(b.handle()) {
		return nil, e.reportWait(b, &x.wait, v1.EventTypeNormal, ReasonResizing, movingMessage)
	}
	if !x.offline {
		return e.begin(e.loop, b, order.Change)
	}

	// The driver expands this volume only while it is detached. The reservation wakes the claim after an unpublish, and
	// delays the next publish. It is never refused, and comes first so that no unpublish is missed.
	cancel, _ := e.begin(e.loop, b, order.AwaitUnpublish)
	e.reservations.Store(b.key, cancel)

	end, err = e.begin(e.loop, b, order.ExpandOffline)
	if err != nil {
		return nil, err
	}
	if !e.inUse(b) {
		// From here on, the expansion itself delays a publish.
		cancelReservation := e.takeReservation(b.key)
		cancelReservation()
		return end, nil
	}

	end()
	return nil, e.reportWait(b, &x.wait, v1.EventTypeWarning, ReasonResizeFailed,
		"The volume is in use, and driver "+e.cfg.DriverName+" can expand it only offline. Stop the pods that use the claim until the volume has been detached.")
}

// wait is the last event that said why a claim waits.
type wait struct {
	message string
	at      time.Time
}

// reportWait reports why a call does not begin, and returns the result of the reconcile.
func (c *Controller) reportWait(b *binding, last *wait, eventType, reason, message string) error {
	if last.message != message || time.Since(last.at) >= events.RepeatAfter {
		*last = wait{message, time.Now()}
		c.cfg.Recorder.Event(b.claim, eventType, reason, message)
	}
	return controlloop.After(recheck, nil)
}

func (e *expander) inUse(b *binding) bool {
	if e.cfg.Published != nil {
		return e.cfg.Published(b.handle())
	}
	return slices.ContainsFunc(e.podsByClaim(b.key), usesVolumes)
}

func usesVolumes(pod *v1.Pod) bool { return pod.Spec.NodeName != "" && !kube.Finished(pod) }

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
