package attach

import (
	"cmp"
	"maps"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// VolumeStatus describes a volume for debugging. It omits publish contexts and other secrets.
type VolumeStatus struct {
	Handle volume.Handle `json:"volume"`
	// Holds is the result of Controller.Holds.
	Holds bool         `json:"holds"`
	Nodes []NodeStatus `json:"nodes"`
}

// NodeStatus is one node of a volume.
type NodeStatus struct {
	Node  string `json:"node"`
	State State  `json:"state"`
	// Wanted is true if a VolumeAttachment wants the volume on the node.
	Wanted bool `json:"wanted"`
	// Late is true if a call that got no answer may still take effect.
	Late bool `json:"late,omitempty"`
	// Attachments are the names of the VolumeAttachments.
	Attachments []string `json:"volumeAttachments"`
}

// Volumes lists the known volumes, sorted by handle and node. It is empty on a standby.
func (c *Controller) Volumes() []VolumeStatus {
	l := c.ledger
	l.mu.Lock()
	defer l.mu.Unlock()

	list := make([]VolumeStatus, 0, len(l.volumes))
	for _, h := range slices.Sorted(maps.Keys(l.volumes)) {
		v := l.volumes[h]
		s := VolumeStatus{Handle: h, Holds: v.holds(), Nodes: []NodeStatus{}}
		for _, e := range slices.SortedFunc(slices.Values(v.keys), func(a, b *keyEntry) int { return cmp.Compare(a.node, b.node) }) {
			n := NodeStatus{Node: e.node, State: e.state(), Wanted: e.wanted(), Late: e.hasLateCalls(l.now()), Attachments: []string{}}
			for _, r := range sorted(e.refs) {
				if !r.gone {
					n.Attachments = append(n.Attachments, r.va.Name)
				}
			}
			s.Nodes = append(s.Nodes, n)
		}

		list = append(list, s)
	}
	return list
}

// Holds reports whether a node has or may have the volume, as far as this
// process knows: it must not be deleted then. A volume fenced off its node
// counts for as long as its VolumeAttachment exists.
func (c *Controller) Holds(h volume.Handle) bool {
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	v, ok := c.ledger.volumes[h]
	return ok && v.holds()
}

func (v *volumeEntry) holds() bool {
	for _, e := range v.keys {
		if s := e.state(); s != Absent && s != Fenced {
			return true
		}
		for _, r := range e.refs {
			if !r.gone {
				return true
			}
		}
	}
	return len(v.locks) > 0
}

// lookup returns the newest version of a VolumeAttachment and its key.
func (l *ledger) lookup(uid types.UID) (va *storagev1.VolumeAttachment, key volume.Key, resolved, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.refs[uid]
	if !ok || r.gone {
		return nil, volume.Key{}, false, false
	}
	return r.va, r.key, r.resolved, true
}

// sourceFor returns the sourceName of the PersistentVolume to use for a call. It prefers that of a VolumeAttachment
// that wants the volume on the node, then that of any other, then that of the last publish.
func (l *ledger) sourceFor(k volume.Key) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.find(k)
	if e == nil {
		return ""
	}

	name := ""
	for _, r := range sorted(e.refs) {
		if toRef(r).wanted() {
			return sourceName(r.va)
		}
		name = cmp.Or(name, sourceName(r.va))
	}
	return cmp.Or(name, e.source)
}

// sourcesOf returns the sourceName of the key's last publish and of each of its VolumeAttachments.
func (l *ledger) sourcesOf(k volume.Key) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.find(k)
	if e == nil {
		return nil
	}

	names := []string{e.source}
	for _, r := range e.refs {
		names = append(names, sourceName(r.va))
	}
	return names
}

// usersOf lists the VolumeAttachments that name a PersistentVolume.
func (l *ledger) usersOf(pv string) []types.UID {
	l.mu.Lock()
	defer l.mu.Unlock()
	var uids []types.UID
	for _, r := range l.byPV[pv] {
		if !r.gone {
			uids = append(uids, r.va.UID)
		}
	}
	return uids
}

// unresolvedUsersOf lists those of them whose volume is not known yet.
func (l *ledger) unresolvedUsersOf(pv string) (unresolved []*storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.byPV[pv] {
		if !r.gone && !r.resolved {
			unresolved = append(unresolved, r.va)
		}
	}
	return unresolved
}

// pendingOn lists the node's keys that are not attached, not wanted, or whose volume has waiters.
func (l *ledger) pendingOn(node string) []volume.Key {
	l.mu.Lock()
	defer l.mu.Unlock()
	var keys []volume.Key
	for h, e := range l.byNode[node] {
		if e.state() != Attached || e.outOfSync() || len(l.volumes[h].stateWaiters) > 0 {
			keys = append(keys, volume.Key{Handle: h, Node: node})
		}
	}
	return keys
}

// handles lists the volumes that a node has or may have.
func (l *ledger) handles() []volume.Handle {
	l.mu.Lock()
	defer l.mu.Unlock()
	var handles []volume.Handle
	for h, v := range l.volumes {
		for _, e := range v.keys {
			if e.state().MayHold() {
				handles = append(handles, h)
				break
			}
		}
	}

	slices.Sort(handles)
	return handles
}

// count counts the keys by state.
func (l *ledger) count() map[State]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	byState := map[State]int{}
	for _, v := range l.volumes {
		for _, e := range v.keys {
			byState[e.state()]++
		}
	}
	return byState
}

func (l *ledger) state(k volume.Key) State {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.find(k); e != nil {
		return e.state()
	}
	return Absent
}

func (l *ledger) attachmentsOf(k volume.Key) (vas []*storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.find(k); e != nil {
		for _, r := range sorted(e.refs) {
			if !r.gone {
				vas = append(vas, r.va)
			}
		}
	}
	return vas
}

func (l *ledger) attachments() (vas []*storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.refs {
		if !r.gone {
			vas = append(vas, r.va)
		}
	}
	return vas
}

// unwanted reports whether the key is known and no VolumeAttachment wants it.
func (l *ledger) unwanted(k volume.Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.find(k)
	return e != nil && !e.wanted()
}

// outOfSync lists the keys whose actual state differs from their desired state.
func (l *ledger) outOfSync() (keys []volume.Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for h, v := range l.volumes {
		for _, e := range v.keys {
			if e.outOfSync() {
				keys = append(keys, volume.Key{Handle: h, Node: e.node})
			}
		}
	}
	return keys
}

// oldestUncertain returns the longest time that any current key has been uncertain.
func (l *ledger) oldestUncertain() (oldest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	for _, v := range l.volumes {
		for _, e := range v.keys {
			if e.state() == Uncertain {
				oldest = max(oldest, now.Sub(e.history.uncertainSince))
			}
		}
	}
	return oldest
}
