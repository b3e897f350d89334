package attach

import (
	"cmp"
	"slices"
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ledger is what this process knows of every volume on every node: the two
// caches, the VolumeAttachments that speak of them, and the calls in flight. All
// of it is rebuilt from the API.
type ledger struct {
	finalizer string
	now       func() time.Time
	world     *world
	// grace is for how long a call of ours that got no answer may still take effect.
	grace time.Duration

	mu      sync.Mutex
	volumes map[volume.Handle]*volumeEntry
	// byNode are the volumes that have an entry for the node.
	byNode map[string]map[volume.Handle]struct{}
	refs   map[types.UID]*ref
	byPV   map[string][]*ref
	// reported is the last event of each VolumeAttachment in refs.
	reported events.Dedup[types.UID, string]
	// holdOffUntil is when the calls of a former leader have ended for sure.
	holdOffUntil time.Time
	// unheld are the nodes that a live read showed without a hold after that.
	// Holds that came later are of this process: it knows what it has fenced.
	unheld map[string]struct{}
}

// volumeEntry is one volume: its nodes, the calls in flight, and who waits.
type volumeEntry struct {
	keys map[string]*keyEntry
	// calls are the claims held, by node.
	calls map[string]claimed
	// free is closed when a claim is released; nil while no fence waits for that.
	free chan struct{}
	// fences counts the Fence calls that wait for a claim: the lanes let them pass.
	fences int
	// forClaim wait for a claim to be released, forState for a key to change.
	forClaim, forState map[parked]struct{}
}

// parked is an item that waits for its volume, and the lane it goes back to.
type parked struct {
	queue *queue
	item  item
}

// keyEntry is one volume on one node.
type keyEntry struct {
	pair
	// nodeID and metadata are of the last publish.
	nodeID   string
	metadata map[string]string
	// exclusive: published, perhaps, or since given to a VolumeAttachment, as a
	// volume for one node only.
	exclusive bool
	// orphan: the driver lists it, and no VolumeAttachment has ever spoken of it.
	orphan bool
	// late is until when calls for the key may take effect that nobody waits for any more.
	late lateUntil
	// unclear is when the last publish ended without telling what it did, and answeredAt
	// when the driver last answered a call for the key; see recheck.
	unclear, answeredAt time.Time
	// source names the volume that the last publish went by, see sourceName.
	source string
	refs   []*ref
	// leftAt is when a fenced one was first seen without a VolumeAttachment.
	leftAt time.Time
	proof  proof
}

// ref is one VolumeAttachment, in the newest version that was seen or written.
type ref struct {
	va       *storagev1.VolumeAttachment
	resolved bool
	key      volume.Key
	intent   bool
	// durable: the newest version has our finalizer.
	durable bool
	gone    bool
	// keptSince is when it was first found kept back by a fence record.
	keptSince time.Time
}

// resolution is what a VolumeAttachment speaks of.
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
		byNode:    map[string]map[volume.Handle]struct{}{},
		volumes:   map[volume.Handle]*volumeEntry{},
		refs:      map[types.UID]*ref{},
		byPV:      map[string][]*ref{},
		unheld:    map[string]struct{}{},
	}
}

func (l *ledger) volume(h volume.Handle) *volumeEntry {
	v, ok := l.volumes[h]
	if !ok {
		v = &volumeEntry{keys: map[string]*keyEntry{}}
		l.volumes[h] = v
	}
	return v
}

// put adds to a map that is nil while it is empty, as those of a volume at rest are.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// find returns the key's entry, or nil.
func (l *ledger) find(k volume.Key) *keyEntry {
	if v := l.volumes[k.Handle]; v != nil {
		return v.keys[k.Node]
	}
	return nil
}

// entry returns the key's entry, creating it if needed.
func (l *ledger) entry(k volume.Key) *keyEntry {
	v := l.volume(k.Handle)
	e, ok := v.keys[k.Node]
	if !ok {
		e = &keyEntry{
			pair: pair{world: l.world, volume: volume.UniqueName(l.world.driver, k.Handle), handle: k.Handle, node: k.Node},
		}
		v.keys[k.Node] = e
		if l.byNode[k.Node] == nil {
			l.byNode[k.Node] = map[volume.Handle]struct{}{}
		}
		l.byNode[k.Node][k.Handle] = struct{}{}
	}
	return e
}

// observe takes in a version of a VolumeAttachment, from the informer, a live
// read or an answer to a write. Older versions than the one known are ignored,
// so that the ledger always reads its own writes. fresh tells of something that
// a backoff must not delay: a new VolumeAttachment, a deletion, a fence record
// that came or went; foreign of our finalizer on one that was known without it,
// and that this process did not write.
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
	case r.gone || older(va, r.va):
		return false, false
	default:
		foreign = !r.intent && !slices.Contains(r.va.Finalizers, l.finalizer) && slices.Contains(va.Finalizers, l.finalizer)
		fresh = (va.DeletionTimestamp != nil) != (r.va.DeletionTimestamp != nil) || volume.Fenced(va) != volume.Fenced(r.va)
		if r.stripped(va, l.finalizer) {
			r.intent, fresh = false, true
		}
		r.va = va
	}
	if !volume.Fenced(va) {
		r.keptSince = time.Time{}
	}
	if !r.resolved && res.ok {
		r.resolved, r.key, fresh = true, res.key, true
		e := l.entry(res.key)
		e.refs, e.leftAt = append(e.refs, r), time.Time{}
	}
	switch {
	case !r.resolved || r.intent:
	case slices.Contains(va.Finalizers, l.finalizer):
		l.inherit(r, res.exclusive || !res.ok)
	case doubtOf(va).Unpublish: // a former leader has waited with it
		l.entry(r.key).late.extend(Late{Unpublish: true}, l.holdOffUntil)
	}
	r.durable = slices.Contains(r.va.Finalizers, l.finalizer)
	l.desire(r)
	return fresh, foreign
}

// stripped reports whether somebody else took our finalizer off one that stays: it
// is to be put back, or a later leader would know nothing of the volume.
func (r *ref) stripped(now *storagev1.VolumeAttachment, finalizer string) bool {
	return r.intent && r.durable && now.DeletionTimestamp == nil && !slices.Contains(now.Finalizers, finalizer)
}

// desire takes over into the desired state what the VolumeAttachment wants.
func (l *ledger) desire(r *ref) {
	if r.resolved {
		l.entry(r.key).want(r.va.UID, toRef(r).wanted())
	}
}

// inherit takes over an intent that this process did not write.
func (l *ledger) inherit(r *ref, exclusive bool) {
	r.intent = true
	e := l.entry(r.key)
	before := e.state()
	attached, doubt, deleting := r.va.Status.Attached, doubtOf(r.va), r.va.DeletionTimestamp != nil
	e.become(Inherit(before, attached && !doubt.Unpublish, deleting))
	late := LateCalls(attached, doubt, volume.Fenced(r.va), deleting)
	e.late.extend(late, l.holdOffUntil)
	if late.Publish {
		e.unclear = l.now()
	}
	e.proof.callEnded(e.state(), l.now())
	e.proof.doubtful = e.proof.doubtful || late.Publish
	e.exclusive = e.exclusive && before.MayHold() || exclusive
	if before.MayHold() {
		return
	}
	e.nodeID = r.va.Annotations[volume.AnnotationNodeID]
	e.metadata = r.va.Status.AttachmentMetadata
	e.source = sourceName(r.va)
}

// observeWrite takes in the answer to a write or a live read of a
// VolumeAttachment that is known; one that was forgotten stays so.
func (l *ledger) observeWrite(va *storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.refs[va.UID]
	if !ok || r.gone || older(va, r.va) {
		return
	}
	r.va = va
	if va.DeletionTimestamp != nil && len(va.Finalizers) == 0 {
		r.gone = true
	}
	r.durable = slices.Contains(va.Finalizers, l.finalizer)
	l.desire(r)
}

// setIntent notes that our finalizer is, or may be, on the VolumeAttachment.
// It is called before the write, so that the informer cannot report as somebody
// else's what is ours.
func (l *ledger) setIntent(uid types.UID, intent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.refs[uid]; ok {
		r.intent = intent
	}
}

// vanished notes that the API no longer knows the VolumeAttachment.
func (l *ledger) vanished(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.refs[uid]; ok {
		r.gone = true
		l.desire(r)
	}
}

// forget drops a VolumeAttachment whose deletion the informer saw. It returns
// its key, where that is known.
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
	e.want(uid, false)
	l.prune(r.key)
	return r.key, true
}

// prune drops what says no more than its absence would.
func (l *ledger) prune(k volume.Key) {
	v, ok := l.volumes[k.Handle]
	if !ok {
		return
	}
	if e, ok := v.keys[k.Node]; ok && len(e.refs) == 0 && e.state() == Absent && !e.remembered(l.now()) {
		delete(v.keys, k.Node)
		delete(l.byNode[k.Node], k.Handle)
		if len(l.byNode[k.Node]) == 0 {
			delete(l.byNode, k.Node)
		}
	}
	if len(v.keys) == 0 && len(v.calls) == 0 && v.fences == 0 && len(v.forClaim) == 0 {
		delete(l.volumes, k.Handle)
	}
}

func toRef(r *ref) Ref {
	return Ref{
		UID:       r.va.UID,
		Deleting:  r.gone || r.va.DeletionTimestamp != nil,
		Fenced:    volume.Fenced(r.va),
		Intent:    r.intent && !r.gone,
		Durable:   r.durable && !r.gone,
		Committed: r.va.Status.Attached,
		Doubted:   doubted(r.va),
	}
}

func sorted(refs []*ref) []*ref {
	list := slices.Clone(refs)
	slices.SortFunc(list, func(a, b *ref) int {
		return cmp.Or(a.va.CreationTimestamp.Compare(b.va.CreationTimestamp.Time), cmp.Compare(a.va.UID, b.va.UID))
	})
	return list
}

// older reports whether a is for certain an older version than b.
func older(a, b *storagev1.VolumeAttachment) bool {
	c, err := resourceversion.CompareResourceVersion(a.ResourceVersion, b.ResourceVersion)
	return err == nil && c < 0
}
