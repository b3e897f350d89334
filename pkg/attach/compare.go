package attach

import (
	"context"
	"slices"
	"time"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// compare periodically asks the driver where its volumes are published, and repairs differences from the
// ledger.
func (c *Controller) compare(ctx context.Context) {
	if c.cfg.Evidence == nil || c.cfg.Trivial {
		return
	}

	for runner.Sleep(ctx, c.cfg.Clock, c.cfg.EvidenceInterval) {
		if c.cfg.Capabilities().TellsPublished && c.checkLeader() == nil {
			// Recover logs a panic, and the next interval tries again.
			_ = runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
				c.compareOnce(ctx)
				return nil
			})
		}
	}
}

// compareOnce reads the driver's list once. It queues the volumes that the list lacks, and reports those that it has
// without a VolumeAttachment.
func (c *Controller) compareOnce(ctx context.Context) {
	began := c.cfg.Clock.Now()
	published, err := c.cfg.Evidence.Published(ctx, c.ledger.handles())
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		c.metrics.lists.WithLabelValues("error").Inc()
		c.reportListFailure(ctx, err)
		return
	}

	c.metrics.lists.WithLabelValues("ok").Inc()
	c.listFailure.Forget(struct{}{})

	f := c.ledger.applyList(func(e *keyEntry) bool { return c.isMissing(published, e) }, began)
	requeue(f.wake)
	for _, key := range f.changed {
		klog.FromContext(ctx).Info("The driver lists a volume as detached, twice in a row", "volume", key.Handle, "node", key.Node, "state", c.ledger.state(key))
		c.metrics.repaired.Inc()
		c.enqueue(item{key: key}, withoutBackoff)
	}
	for _, key := range f.contradicted {
		c.reportContradiction(ctx, key)
	}

	// A detach of the previous leader may still be running, and would make its volume look like an orphan.
	if !began.Before(c.ledger.holdOffUntil) {
		c.reconcileOrphans(ctx, published)
	}
}

const (
	// absencesNeeded is how many consecutive lists must show a volume as unpublished. The lists of many
	// drivers lag behind their own calls.
	absencesNeeded = 2
	// repairsInVain is how many consecutive republishes suggest that the driver lists other IDs than it is
	// called with.
	repairsInVain = 2
)

// history is what past CSI calls and the driver's lists have shown about one volume on one node.
type history struct {
	// callEndedAt is when the last call ended, or when the key was taken over from a previous leader. Lists that
	// were requested earlier are ignored.
	callEndedAt time.Time
	// absent counts the consecutive lists in which the volume was not on the node. repairs counts the republishes
	// that such lists have caused since a list last had it there.
	absent, repairs int
	// publishUncertain is true if a publish may still be running, and no call has succeeded since.
	publishUncertain bool
	// uncertainSince is when the key entered the state Uncertain. It is zero in every other state.
	uncertainSince time.Time
}

// callEnded records the state after a call, or after the key was inherited.
func (p *history) callEnded(s State, at time.Time) {
	p.callEndedAt = at
	p.absent = 0

	switch {
	case s != Uncertain:
		p.uncertainSince = time.Time{}
	case p.uncertainSince.IsZero():
		p.uncertainSince = at
	}
}

// published records the outcome of a publish. A later failure does not rule out an earlier publish; only a success ends the uncertainty.
func (p *history) published(o volume.Outcome) {
	stillUncertain := p.publishUncertain && o != volume.OutcomeOK
	p.publishUncertain = o == volume.OutcomeUncertain || stillUncertain
}

// unpublished records the result of an unpublish. A success makes the earlier history irrelevant.
func (p *history) unpublished(err error) {
	if err == nil {
		*p = history{callEndedAt: p.callEndedAt}
	}
}

// findings is the result of applyList.
type findings struct {
	// changed are the keys whose state changed.
	changed []volume.Key
	// contradicted are the keys that the driver still lists as unpublished after repairsInVain republishes.
	contradicted []volume.Key

	// wake are the blocked items that must be queued again because of the changes.
	wake []waiter
}

// isMissing reports whether a list lacks a key. Some drivers list only the volumes that are attached.
func (c *Controller) isMissing(published map[volume.Handle][]string, e *keyEntry) bool {
	nodeIDs, listed := published[c.listedAs(e.handle, e.nodeID)]
	if current, err := c.nodeID(e.node); err == nil && current != e.nodeID {
		// This repair begins with a detach, and the new ID may be only another spelling of the same machine.
		return listed && len(nodeIDs) == 0
	}

	return !slices.Contains(nodeIDs, e.nodeID)
}

// applyList updates the ledger from a list that was requested at began.
func (l *ledger) applyList(isMissing func(*keyEntry) bool, began time.Time) findings {
	l.mu.Lock()
	defer l.mu.Unlock()

	var f findings
	for handle, v := range l.volumes {
		for _, e := range v.keys {
			// A list that overlaps a call may show the state before that call, and would cause a needless republish.
			if _, busy := v.locks[e.node]; busy || e.nodeID == "" || !began.After(e.history.callEndedAt) {
				continue
			}

			if !isMissing(e) {
				e.history.absent = 0
				e.history.repairs = 0
				continue
			}

			changed := e.countAbsence(l.now())
			if !changed {
				continue
			}

			key := volume.Key{Handle: handle, Node: e.node}
			f.changed = append(f.changed, key)
			f.wake = append(f.wake, v.wake(stateChanged)...)
			if e.history.repairs == repairsInVain+1 {
				f.contradicted = append(f.contradicted, key)
			}
		}
	}

	return f
}

// countAbsence counts a list that lacks the key, and reports whether the state changed.
func (e *keyEntry) countAbsence(at time.Time) (changed bool) {
	p := &e.history
	p.absent++
	after := AfterAbsence(e.state(), false)
	if p.absent < absencesNeeded || after == e.state() {
		return false
	}

	p.repairs++
	e.setState(after)
	p.callEnded(after, at)
	return true
}
