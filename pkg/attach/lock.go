package attach

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// facts are the inputs of a decision that come from the listers.
type facts struct {
	// shared is true for each PersistentVolume or inline volume of the key that several nodes may use at once. It is
	// indexed by sourceName. All others are exclusive: they may be on one node only.
	shared map[string]bool
	// exclusive is true if at least one of the key's VolumeAttachments needs the volume on this node only.
	exclusive bool
	// nodeID is the node's current ID, if any.
	nodeID string
	// held is true if the Node's hold names a fenced volume, so that nothing may be published to the node.
	held bool
}

// keyLock is held during the writes and the call of one step. An exclusive volume allows one lock at a
// time. A shared volume allows one per node and node ID.
type keyLock struct {
	ledger *ledger
	key    volume.Key
	// before is the state of the key when it was locked.
	before State
	step   step
	// called is true once a CSI call has started, so other keys may be waiting for its result.
	called bool
}

// step is an Action with the data needed to execute it.
type step struct {
	Action
	key volume.Key
	va  *storagev1.VolumeAttachment
	// nodeID and metadata come from the last publish.
	nodeID   string
	metadata map[string]string
	facts    facts
	// exclusive is true if the PersistentVolume of va itself allows only one node.
	exclusive bool
	// fenced is true if the key's state is Fenced, or one of its VolumeAttachments has a fence record.
	fenced bool
	// ofFence is the VolumeAttachment that Fence was called with. Such a step has no va.
	ofFence *storagev1.VolumeAttachment
	// finalizerRemoved is true if the key has outlived its VolumeAttachments, which means that our finalizer was
	// removed externally. It is false for an orphan, and while a publish is uncertain.
	finalizerRemoved bool
	// late are the calls for the key that may still take effect.
	late Late
	// wait is the requeue delay of AwaitHoldOff, AwaitRecord and Nothing.
	wait time.Duration
}

// next decides the key's next step, and locks the key unless the step waits. A blocked item is
// registered as a waiter under the same mutex, so no wake-up is lost.
func (l *ledger) next(k volume.Key, f facts, p waiter, now time.Time) (step, *keyLock) {
	l.mu.Lock()
	defer l.mu.Unlock()

	v := l.volumes[k.Handle]
	e := l.find(k)
	if e == nil {
		return step{Action: Action{Kind: Nothing}, key: k}, nil
	}

	f.exclusive = e.exclusiveBy(f)
	s := e.step(Decide(l.view(v, k, f, now)), k, f)
	late := v.lateAt(e, f.nodeID)

	// With finalizerRemoved, NotFound from the driver counts as a detach. That is not safe while a publish may still
	// be running, nor for an orphan, which the driver itself lists as published.
	s.finalizerRemoved = len(e.refs) == 0 && !e.history.publishUncertain && !e.orphan
	s.late = late.at(now)

	switch s.Kind {
	case AwaitHoldOff:
		s.wait = late.left(now)
		return s, nil
	case AwaitDetach, AwaitNode:
		put(&v.stateWaiters, p, struct{}{})
		return s, nil
	case AwaitRecord:
		s.wait = l.refs[s.UID].untilReport(now)
		return s, nil
	case Nothing:
		s.wait = l.expire(k, e, now)
		return s, nil
	}

	// A waiting fence goes first, or a busy volume could delay a failover without end.
	if s.Kind == AwaitCall || v.fences > 0 || !v.canLock(e, s) {
		put(&v.lockWaiters, p, struct{}{})
		s.Kind = AwaitCall
		return s, nil
	}

	return s, l.acquire(v, e, s)
}

// acquire locks the key for a step. The caller holds l.mu, and has checked canLock.
func (l *ledger) acquire(v *volumeEntry, e *keyEntry, s step) *keyLock {
	put(&v.locks, s.key.Node, lockScope{exclusive: s.facts.exclusive || e.exclusive, nodeID: s.callNodeID(), publishes: s.publishes()})
	return &keyLock{ledger: l, key: s.key, before: e.state(), step: s}
}

// step adds to an Action the data that its execution needs.
func (e *keyEntry) step(a Action, k volume.Key, f facts) step {
	s := step{Action: a, key: k, facts: f, nodeID: e.nodeID, metadata: e.metadata, fenced: e.state() == Fenced}
	for _, r := range e.refs {
		s.fenced = s.fenced || volume.Fenced(r.va)
		if r.va.UID == a.UID {
			s.va = r.va
			s.exclusive = !f.shared[sourceName(r.va)]
		}
	}
	return s
}

// exclusiveBy reports whether the key is wanted or published exclusively. If several PersistentVolumes
// refer to the volume, the strictest counts.
func (e *keyEntry) exclusiveBy(f facts) bool {
	requested := false
	for _, r := range e.refs {
		if ref := toRef(r); ref.wanted() || ref.Intent {
			if !f.shared[sourceName(r.va)] {
				return true
			}
			requested = true
		}
	}

	// If no VolumeAttachment asks for the volume any more, the PersistentVolume of the last publish decides.
	return !requested && !f.shared[e.source]
}

// view collects what Decide needs to know about a key.
func (l *ledger) view(v *volumeEntry, k volume.Key, f facts, now time.Time) View {
	e := l.find(k)
	view := View{
		State: e.state(), Exclusive: f.exclusive, Held: f.held,
		NodeIDChanged: f.nodeID != "" && e.nodeID != "" && f.nodeID != e.nodeID,
		// Without this, a late call, such as one of the previous leader, could undo the step that Decide chooses.
		Late: v.lateAt(e, f.nodeID).at(now),
	}

	for _, r := range sorted(e.refs) {
		ref := toRef(r)
		ref.Exclusive = !f.shared[sourceName(r.va)]
		view.Refs = append(view.Refs, ref)
	}

	// Only a node that needs the volume alone makes another wait. A share may be on thousands of nodes.
	isContested := f.exclusive ||
		slices.ContainsFunc(view.Refs, func(r Ref) bool { return r.Exclusive }) ||
		slices.ContainsFunc(v.keys, func(o *keyEntry) bool { return o.exclusive })

	for _, o := range v.keys {
		sameNodeID := o.nodeID != "" && o.nodeID == e.nodeID
		matters := isContested || sameNodeID
		if matters && o != e {
			view.Others = append(view.Others, Other{
				Node: o.node, State: o.state(), Exclusive: o.exclusive, SameNodeID: sameNodeID, Kept: o.kept(), InUse: o.inUse(),
			})
		}
	}

	return view
}

// kept reports whether a VolumeAttachment that was seen with our finalizer still wants the volume on the node.
func (e *keyEntry) kept() bool {
	for _, r := range e.refs {
		if ref := toRef(r); ref.wanted() && ref.Intent && ref.Durable {
			return true
		}
	}
	return false
}

// inUse reports whether a pod may have mounted the volume.
func (e *keyEntry) inUse() bool {
	return e.state() == Attached && slices.ContainsFunc(e.refs, func(r *ref) bool { return toRef(r).wanted() && r.va.Status.Attached })
}

// lockScope determines which other locks a keyLock conflicts with.
type lockScope struct {
	exclusive bool
	nodeID    string
	publishes bool
}

func (s step) publishes() bool { return s.Kind == Publish || s.Kind == Republish }

// callNodeID is the node ID that the step passes to the driver.
func (s step) callNodeID() string {
	if s.nodeID == "" || s.publishes() {
		return s.facts.nodeID
	}
	return s.nodeID
}

// canLock reports whether the step may run beside the steps that have the volume locked.
func (v *volumeEntry) canLock(e *keyEntry, s step) bool {
	exclusive := s.facts.exclusive || e.exclusive
	nodeID := s.callNodeID()
	for other, c := range v.locks {
		// Two Nodes with the same node ID are one machine to the driver, and calls for them could overtake each other.
		sameID := nodeID != "" && c.nodeID == nodeID
		conflicts := exclusive || c.exclusive || other == s.key.Node || sameID
		if conflicts {
			return false
		}
	}
	return true
}

// lockForFence waits until no call in flight and no late publish can undo a fence, then locks the key.
// Workers start nothing for the volume in the meantime.
func (l *ledger) lockForFence(ctx context.Context, k volume.Key, f facts, now func() time.Time, after func(time.Duration) <-chan time.Time) (*keyLock, error) {
	l.mu.Lock()
	v := l.volume(k.Handle)
	e := l.entry(k)
	v.fences++
	defer func() {
		v.fences--
		wake := v.wake(onlyUnlocked)
		l.prune(k)
		l.mu.Unlock()
		requeue(wake)
	}()

	for {
		at := now()
		s := e.step(Action{Kind: Unpublish}, k, f)
		late := v.lateAt(e, f.nodeID).publish.Sub(at)
		var due <-chan time.Time
		switch {
		case late > 0:
			// An unanswered publish could still take effect, and give the node the volume back.
			due = after(late)
		case v.canLock(e, s):
			// Without this check, a publish that is still in flight could finish after the fence, and undo it.
			return l.acquire(v, e, s), nil
		}

		klog.FromContext(ctx).V(4).Info("Not fencing yet, because a call in flight or an unanswered publish could undo the fence",
			"volume", k.Handle, "node", k.Node, "unansweredPublishFor", max(late, 0))

		// Wait, without the mutex, until a lock is released or the late publish can no longer take effect.
		if v.unlocked == nil {
			v.unlocked = make(chan struct{})
		}
		free := v.unlocked

		l.mu.Unlock()
		var err error
		select {
		case <-free:
		case <-due:
		case <-ctx.Done():
			err = fmt.Errorf("waiting for calls in flight: %w", context.Cause(ctx))
		}

		l.mu.Lock()
		if err != nil {
			return nil, err
		}

		// The entry may have been pruned while the mutex was released.
		e = l.entry(k)
	}
}

// begin records that a call is about to start. update, if not nil, changes the key's entry under the same mutex.
func (c *keyLock) begin(s State, update func(*keyEntry)) {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()

	e := c.ledger.entry(c.key)
	e.setState(s)
	c.called = true
	if update != nil {
		update(e)
	}
}

// markExclusive keeps the volume off other nodes until the next unpublish. Call it before reporting an exclusive
// VolumeAttachment as attached. The volume may have been published through a shared PersistentVolume, and a second
// node could otherwise get it through that one.
func (c *keyLock) markExclusive() {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	c.ledger.entry(c.key).exclusive = true
}

// end records the result of a call of the given kind, which leaves the key in state s. record updates the key's history.
func (c *keyLock) end(s State, metadata map[string]string, kind Late, err error, record func(*history)) {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()

	e := c.ledger.entry(c.key)
	e.recordLate(kind, err, c.ledger.now(), c.ledger.grace)
	e.setState(s)
	e.metadata = metadata
	if !s.MayHold() {
		e.exclusive = false
	}

	e.history.callEnded(s, c.ledger.now())
	record(&e.history)
}

// invalidateAliases follows an unpublish, which may also have affected every other Node with the same node ID. It makes
// those that were attached uncertain, and returns their keys.
func (c *keyLock) invalidateAliases(nodeID string) (uncertain []volume.Key) {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()

	for _, o := range c.ledger.volume(c.key.Handle).keys {
		if o.node != c.key.Node && o.nodeID == nodeID && o.state() == Attached {
			o.setState(Uncertain)
			o.history.callEnded(Uncertain, c.ledger.now())
			uncertain = append(uncertain, volume.Key{Handle: c.key.Handle, Node: o.node})
		}
	}
	return uncertain
}

// release unlocks the key and requeues its waiters. A call that is still in flight has panicked, and
// becomes uncertain.
func (c *keyLock) release() {
	l := c.ledger
	l.mu.Lock()
	v := l.volume(c.key.Handle)
	e := l.entry(c.key)

	if e.state().inFlight() {
		e.setState(Uncertain)
		e.history.callEnded(Uncertain, l.now())
		e.history.publishUncertain = true
	}

	delete(v.locks, c.key.Node)
	if len(v.locks) == 0 {
		v.locks = nil
	}
	if v.unlocked != nil {
		close(v.unlocked)
		v.unlocked = nil
	}

	freed := c.called && !e.state().MayHold()
	wake := v.wake(e.state() != c.before || freed)
	l.prune(c.key)

	l.mu.Unlock()
	requeue(wake)
}

// Values of the argument changed of wake.
const stateChanged, onlyUnlocked = true, false

// wake removes and returns the lock waiters and, if changed, the state waiters. Without that
// distinction, two items blocked by a third would wake each other forever.
func (v *volumeEntry) wake(changed bool) []waiter {
	list := slices.Collect(maps.Keys(v.lockWaiters))
	v.lockWaiters = nil
	if changed {
		list = slices.AppendSeq(list, maps.Keys(v.stateWaiters))
		v.stateWaiters = nil
	}
	return list
}

func requeue(list []waiter) {
	for _, p := range list {
		p.queue.Add(p.item)
	}
}
