package attach

import (
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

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

// sourceFor names the volume, see sourceName, that a call for the key goes by: that of who
// wants it, else of whoever names it, else that of the last publish.
func (l *ledger) sourceFor(k volume.Key) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	v, ok := l.volumes[k.Handle]
	if !ok || v.keys[k.Node] == nil {
		return ""
	}
	e := v.keys[k.Node]
	name := ""
	for _, r := range sorted(e.refs) {
		if toRef(r).wanted() {
			return sourceName(r.va)
		}
		if name == "" {
			name = sourceName(r.va)
		}
	}
	if name == "" {
		return e.source
	}
	return name
}

// sourcesOf names all volumes, see sourceName, that the key has to do with.
func (l *ledger) sourcesOf(k volume.Key) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	v, ok := l.volumes[k.Handle]
	if !ok || v.keys[k.Node] == nil {
		return nil
	}
	e := v.keys[k.Node]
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

// firstTold reports whether the message was not the last one said of the
// VolumeAttachment, or not lately, and notes it.
func (l *ledger) firstTold(uid types.UID, message string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refs[uid] != nil && l.reported.Due(uid, message, l.now())
}

// unsettledOn lists the keys of a node that are not attached, or are to leave it, or
// whose volume something waits for.
func (l *ledger) unsettledOn(node string) []volume.Key {
	l.mu.Lock()
	defer l.mu.Unlock()
	var keys []volume.Key
	for h := range l.byNode[node] {
		v := l.volumes[h]
		if e := v.keys[node]; e.state() != Attached || e.outOfStep() || len(v.forState) > 0 {
			keys = append(keys, volume.Key{Handle: h, Node: node})
		}
	}
	return keys
}

// handles lists the volumes that a node has, may have, or may get by a late publish.
func (l *ledger) handles() []volume.Handle {
	l.mu.Lock()
	defer l.mu.Unlock()
	var handles []volume.Handle
	for h, v := range l.volumes {
		for _, e := range v.keys {
			if e.state().MayHold() || e.detached() {
				handles = append(handles, h)
				break
			}
		}
	}
	slices.Sort(handles)
	return handles
}

// count counts the keys by state, and apart from them those that are kept only since a
// publish may take effect late.
func (l *ledger) count() (byState map[State]int, detached int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	byState = map[State]int{}
	for _, v := range l.volumes {
		for _, e := range v.keys {
			if e.detached() {
				detached++
			} else {
				byState[e.state()]++
			}
		}
	}
	return byState, detached
}

// state is what is known of a key.
func (l *ledger) state(k volume.Key) State {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v := l.volumes[k.Handle]; v != nil && v.keys[k.Node] != nil {
		return v.keys[k.Node].state()
	}
	return Absent
}

// attachmentsOf lists the VolumeAttachments of a key.
func (l *ledger) attachmentsOf(k volume.Key) (vas []*storagev1.VolumeAttachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v := l.volumes[k.Handle]; v != nil && v.keys[k.Node] != nil {
		for _, r := range sorted(v.keys[k.Node].refs) {
			if !r.gone {
				vas = append(vas, r.va)
			}
		}
	}
	return vas
}

// attachments lists all VolumeAttachments that are known.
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
