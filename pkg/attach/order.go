package attach

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// moveGrace is how long a volume that has left a failed node is expected on another.
const moveGrace = 2 * time.Minute

// Use is what other controllers must know before they expand, modify or copy a volume.
type Use struct {
	// Published is true if a node has or may have the volume. Unlike for Holds, a VolumeAttachment that waits does not count.
	Published bool
	// Fencing is true if a fence is recorded, and the driver has not acknowledged it.
	Fencing bool
	// Moving is true if a fence is recorded or the volume has left a failed node, and it is not attached again yet.
	Moving bool
}

// Use reports how a volume is used. Until Run has read the VolumeAttachments, every volume may be published.
func (c *Controller) Use(h volume.Handle) (use Use) {
	select {
	case <-c.rebuilt:
	default:
		return Use{Published: true}
	}

	l := c.ledger
	l.mu.Lock()
	defer l.mu.Unlock()

	_, left := c.leftFailedNode.Get(h)
	v, ok := l.volumes[h]
	if !ok {
		return Use{Moving: left}
	}

	attached := false
	for _, e := range v.keys {
		state := e.state()
		for _, r := range e.refs {
			left = left || volume.Fenced(r.va)
			fencing := !r.gone && volume.Fenced(r.va) && state.MayHold()
			use.Fencing = use.Fencing || fencing
		}
		use.Published = use.Published || state.MayHold()
		attached = attached || state == Attached
	}

	betweenNodes := left && !attached
	use.Moving = use.Fencing || betweenNodes
	return use
}

// beginInOrder orders the call of a step with those of other controllers. A refused item is queued again when the
// other call ends.
func (c *Controller) beginInOrder(ctx context.Context, q *queue, it item, s step) (end func(), busy *order.Busy) {
	if c.cfg.Order == nil {
		return func() {}, nil // there are no calls of other controllers to wait for
	}

	call := order.Call{Volumes: []volume.Handle{s.key.Handle}, Node: s.key.Node, Wake: func() { q.Add(it) }}
	switch {
	case s.Kind == Unpublish && c.failsOver(s):
		// An ordinary unpublish would wait for a snapshot or a clone of the volume, and the pod would stay down as long.
		call.Kind = order.Fence
		c.expectMove(s.key.Handle)
	case s.Kind == Unpublish:
		call.Kind = order.Unpublish
		c.leftFailedNode.Delete(s.key.Handle)
	case s.Kind == Publish || s.Kind == Republish:
		// A volume that is failing over must not wait for an offline expansion.
		if use := c.Use(s.key.Handle); !use.Published && !use.Moving {
			call.Kind = order.Publish
		}
	}

	if call.Kind == "" {
		return func() {}, nil
	}

	end, busy = c.cfg.Order.Begin(call)
	if busy != nil {
		klog.FromContext(ctx).Info("Waiting for another call on the volume", "step", s.Kind, "volume", s.key.Handle, "call", busy.With, "atMost", busy.Left)
		if s.va != nil {
			c.event(s.va, v1.EventTypeNormal, ReasonWaitingForCalls,
				fmt.Sprintf("Volume %s is busy with %s, so %s waits until that ends or times out. No action is needed", s.key.Handle, busy.With, call.Kind))
		}
	}
	return end, busy
}

// expectMove records that a volume is leaving a failed node. For moveGrace, its next publish goes before any
// expansion or other change of the volume.
func (c *Controller) expectMove(h volume.Handle) { c.leftFailedNode.Set(h, nil, moveGrace) }

// failsOver reports whether the volume of a step leaves its node because of a failure.
func (c *Controller) failsOver(s step) bool {
	if s.fenced {
		return true
	}
	node, _ := c.nodes.Get(s.key.Node) // nil if it is missing
	return !nodestate.Reported(node).Ready() || hold.IsRecorded(node, c.cfg.DriverName)
}
