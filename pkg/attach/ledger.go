package attach

import (
	"cmp"
	"slices"
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ledger tracks every volume on every node: the desired and actual states, the VolumeAttachments, and
// the calls in flight. Each leader rebuilds it from the API.
type ledger struct {
	finalizer string
	now       func() time.Time
	world     *world
	// grace is how long one of our unanswered calls may still take effect.
	grace time.Duration

	mu      sync.Mutex
	volumes map[volume.Handle]*volumeEntry
	// byNode indexes the keys of all volumes.
	byNode map[string]map[volume.Handle]*keyEntry
	// refs has every VolumeAttachment of the driver, and byPV indexes them by the name of their PersistentVolume.
	refs map[types.UID]*ref
	byPV map[string][]*ref
	// reported is the last event of each VolumeAttachment in refs.
	reported events.Dedup[types.UID, string]
	// holdOffUntil is when the previous leader's calls have certainly ended.
	holdOffUntil time.Time
	// unheld are the nodes that had no hold when they were read from the API server after holdOffUntil. Any later hold
	// is written by this process, whose fence removes the node from this set.
	unheld map[string]struct{}
}

// volumeEntry is one volume with its nodes, locks and waiters.
type volumeEntry struct {
	// keys has an entry for each node of the volume. Mostly there is one, for which a map would take 300 bytes.
	keys []*keyEntry
	// locks are the keyLocks that are held, by node.
	locks map[string]lockScope
	// unlocked is closed when a lock is released; nil unless a fence is waiting.
	unlocked chan struct{}
	// fences counts the Fence calls that wait for a lock. They have priority over workers.
	fences int
	// lockWaiters wait for a lock to be released, stateWaiters for a key to change state.
	lockWaiters, stateWaiters map[waiter]struct{}
}

// waiter is a blocked item and the queue that it returns to.
type waiter struct {
	queue *queue
	item  item
}

// keyEntry is one volume on one node.
type keyEntry struct {
	pair
	// nodeID and metadata come from the last publish.
	nodeID   string
	metadata map[string]string
	// exclusive is true if the volume may have been published, or reported as attached, for use by this node alone.
	exclusive bool
	// orphan is true if the key comes from the driver's list and never had a VolumeAttachment.
	orphan bool
	// late is until when the unanswered calls for the key may still take effect.
	late lateUntil
	// source names the PersistentVolume or inline volume of the last publish, as sourceName does.
	source string
	// refs are the VolumeAttachments for this volume on this node.
	refs []*ref
	// unreferencedAt is when a fenced key was first seen without a VolumeAttachment.
	unreferencedAt time.Time
	history        history
}

// ref is one VolumeAttachment, in the newest version that was seen or written.
type ref struct {
	va *storagev1.VolumeAttachment
	// resolved is true once the volume of the VolumeAttachment is known. Only then is key set.
	resolved bool
	key      volume.Key
	// intent is true if the VolumeAttachment has our finalizer, or may have it after a write that got no answer.
	intent bool
	// durable is true if the newest version has our finalizer.
	durable bool
	// gone is true if the VolumeAttachment no longer exists in the API, although its delete event has not arrived.
	gone bool
	// blockedSince is when a fence record first blocked the attach.
	blockedSince time.Time
}

// resolution identifies the volume and node of a VolumeAttachment.
type resolution struct {
	ok        bool
	key       volume.Key
	exclusive bool
}

func newLedger(driver string, now func() time.Time) *ledger {
	return &ledger{
		finalizer: FinalizerName(driver),
		now:       now,
		world:     newWorld(driver),
		byNode:    map[string]map[volume.Handle]*keyEntry{},
		volumes:   map[volume.Handle]*volumeEntry{},
		refs:      map[types.UID]*ref{},
		byPV:      map[string][]*ref{},
		unheld:    map[string]struct{}{},
	}
}

// volume returns the volume's entry, creating it if needed.
func (l *ledger) volume(h volume.Handle) *volumeEntry {
	v, ok := l.volumes[h]
	if !ok {
		v = &volumeEntry{}
		l.volumes[h] = v
	}
	return v
}

// put allocates the map on demand, so that idle volumes need none.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// find returns the key's entry, or nil.
func (l *ledger) find(k volume.Key) *keyEntry { return l.byNode[k.Node][k.Handle] }

// entry returns the key's entry, creating it if needed.
func (l *ledger) entry(k volume.Key) *keyEntry {
	e := l.find(k)
	if e == nil {
		e = &keyEntry{
			pair: pair{world: l.world, volume: volume.UniqueName(l.world.driver, k.Handle), handle: k.Handle, node: k.Node},
		}
		v := l.volume(k.Handle)
		v.keys = append(v.keys, e)
		if l.byNode[k.Node] == nil {
			l.byNode[k.Node] = map[volume.Handle]*keyEntry{}
		}
		l.byNode[k.Node][k.Handle] = e
	}
	return e
}

// observe records a version of a VolumeAttachment. It ignores stale versions, so the ledger always sees
// its own writes.
//
// fresh reports a change that should reset the backoff, such as a creation, a deletion, or a fence
// record added or removed. foreign reports that another writer added our finalizer.
func (l *ledger) observe(va *storagev1.VolumeAttachment, res resolution) (fresh, foreign bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	r, known := l.refs[va.UID]
	switch {
	case !known:
		r = &ref{va: va}
		l.refs[va.UID] = r
		if pv := pvName(va); pv != "" {
			l.byPV[pv] = append(l.byPV[pv], r)
		}
		fresh = true
	case r.gone || kube.IsOlder(va, r.va):
		return false, false
	default:
		foreign = !r.intent && !slices.Contains(r.va.Finalizers, l.finalizer) && slices.Contains(va.Finalizers, l.finalizer)
		fresh = (va.DeletionTimestamp != nil) != (r.va.DeletionTimestamp != nil) || volume.Fenced(va) != volume.Fenced(r.va)

		// The next leader finds published volumes by our finalizer. Clearing intent makes a worker write it again.
		if r.stripped(va, l.finalizer) {
			r.intent = false
			fresh = true
		}
		r.va = va
	}

	if !volume.Fenced(va) {
		r.blockedSince = time.Time{}
	}

	if !r.resolved && res.ok {
		r.resolved = true
		r.key = res.key
		fresh = true
		e := l.entry(res.key)
		e.refs = append(e.refs, r)
		e.unreferencedAt = time.Time{}
	}

	// Without an intent in the ledger, our finalizer or an uncertain call is from another process, such as the previous leader.
	if r.resolved && !r.intent {
		switch {
		case slices.Contains(va.Finalizers, l.finalizer):
			l.inherit(r, res.exclusive || !res.ok)
		case uncertainCalls(va).Unpublish: // the previous leader was waiting for a late unpublish
			l.entry(r.key).late.extend(Late{Unpublish: true}, l.holdOffUntil)
		}
	}

	r.durable = slices.Contains(r.va.Finalizers, l.finalizer)
	l.updateDesired(r)
	return fresh, foreign
}

// stripped reports whether our finalizer was removed externally from a VolumeAttachment that is not
// being deleted. It must be restored, or the next leader would not know about the volume.
func (r *ref) stripped(now *storagev1.VolumeAttachment, finalizer string) bool {
	return r.intent && r.durable && now.DeletionTimestamp == nil && !slices.Contains(now.Finalizers, finalizer)
}

// updateDesired records in the desired state whether the VolumeAttachment wants its volume on its node.
func (l *ledger) updateDesired(r *ref) {
	if r.resolved {
		l.entry(r.key).setWanted(r.va.UID, toRef(r).wanted())
	}
}

// inherit takes over a VolumeAttachment to which another process, such as the previous leader, added our finalizer.
func (l *ledger) inherit(r *ref, exclusive bool) {
	r.intent = true
	e := l.entry(r.key)
	before := e.state()
	attached := r.va.Status.Attached
	uncertain := uncertainCalls(r.va)
	deleting := r.va.DeletionTimestamp != nil

	// status.attached is unreliable only after an uncertain unpublish. If an uncertain republish counted too, a volume
	// that is in use could be detached.
	e.setState(Inherit(before, attached && !uncertain.Unpublish, deleting))

	late := LateCalls(attached, uncertain, volume.Fenced(r.va), deleting)
	e.late.extend(late, l.holdOffUntil)
	e.history.callEnded(e.state(), l.now())
	e.history.publishUncertain = e.history.publishUncertain || late.Publish

	stillExclusive := e.exclusive && before.MayHold()
	e.exclusive = stillExclusive || exclusive

	// The ledger's own record of a publication is newer than the annotations.
	if before.MayHold() {
		return
	}
	e.nodeID = r.va.Annotations[volume.AnnotationNodeID]
	e.metadata = r.va.Status.AttachmentMetadata
	e.source = sourceName(r.va)
}

// observeWrite records the result of a write or live read. It never revives a forgotten VolumeAttachment.
func (l *ledger) observeWrite(va *storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()

	r, ok := l.refs[va.UID]
	if !ok || r.gone || kube.IsOlder(va, r.va) {
		return
	}

	r.va = va
	if va.DeletionTimestamp != nil && len(va.Finalizers) == 0 {
		r.gone = true
	}
	r.durable = slices.Contains(va.Finalizers, l.finalizer)
	l.updateDesired(r)
}

// setIntent records whether our finalizer may be on the VolumeAttachment. Set it before the write, so
// that the informer event does not look like another attacher's.
func (l *ledger) setIntent(uid types.UID, intent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.refs[uid]; ok {
		r.intent = intent
	}
}

// markGone records that the VolumeAttachment no longer exists in the API.
func (l *ledger) markGone(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.refs[uid]; ok {
		r.gone = true
		l.updateDesired(r)
	}
}

// forget drops a VolumeAttachment after its delete event, and returns its key.
func (l *ledger) forget(uid types.UID) (key volume.Key, resolved bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	r, ok := l.refs[uid]
	if !ok {
		return volume.Key{}, false
	}

	delete(l.refs, uid)
	l.reported.Forget(uid)
	if pv := pvName(r.va); pv != "" {
		l.byPV[pv] = slices.DeleteFunc(l.byPV[pv], func(other *ref) bool { return other == r })
		if len(l.byPV[pv]) == 0 {
			delete(l.byPV, pv)
		}
	}

	if !r.resolved {
		return volume.Key{}, false
	}
	e := l.entry(r.key)
	e.refs = slices.DeleteFunc(e.refs, func(other *ref) bool { return other == r })
	e.setWanted(uid, false)
	l.prune(r.key)
	return r.key, true
}

// prune drops the entries of the key and its volume if they hold no information.
func (l *ledger) prune(k volume.Key) {
	v, ok := l.volumes[k.Handle]
	if !ok {
		return
	}

	if e := l.find(k); e != nil && len(e.refs) == 0 && e.state() == Absent && !e.hasLateCalls(l.now()) {
		v.keys = slices.DeleteFunc(v.keys, func(other *keyEntry) bool { return other == e })
		delete(l.byNode[k.Node], k.Handle)
		if len(l.byNode[k.Node]) == 0 {
			delete(l.byNode, k.Node)
		}
	}

	if len(v.keys) == 0 && len(v.locks) == 0 && v.fences == 0 && len(v.lockWaiters) == 0 {
		delete(l.volumes, k.Handle)
	}
}

// toRef returns what Decide may know about a VolumeAttachment. It leaves Exclusive unset.
func toRef(r *ref) Ref {
	return Ref{
		UID:       r.va.UID,
		Deleting:  r.gone || r.va.DeletionTimestamp != nil,
		Fenced:    volume.Fenced(r.va),
		Intent:    r.intent && !r.gone,
		Durable:   r.durable && !r.gone,
		Committed: r.va.Status.Attached,
		Doubted:   markedUncertain(r.va),
	}
}

// sorted returns a copy of refs with the oldest VolumeAttachment first.
func sorted(refs []*ref) []*ref {
	list := slices.Clone(refs)
	slices.SortFunc(list, func(a, b *ref) int {
		return cmp.Or(a.va.CreationTimestamp.Compare(b.va.CreationTimestamp.Time), cmp.Compare(a.va.UID, b.va.UID))
	})
	return list
}
