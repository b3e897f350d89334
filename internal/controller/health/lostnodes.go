package health

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// lostPrefix marks an entry of AnnotationFailedNodes whose Node was deleted while it was down. Nothing else shows the
// next leader that it was not Ready. Older versions drop the entry, as that of any Node which does not exist.
const lostPrefix = "deleted:"

func (m *Monitor) isDeleted(node string) bool {
	_, err := m.listers.nodes.Get(node)
	return err != nil
}

// NoteDestroyed counts a deleted Node as down even if it was Ready, because its machine can never run again.
func (m *Monitor) NoteDestroyed(node string) {
	m.queue.add(item{kind: kindLostNode, name: node})
	m.signalChange()
}

// isOnLostNode reports whether a volume has yet to leave a Node that was deleted while it was down.
func (m *Monitor) isOnLostNode(s Status) bool {
	return s.Source == volume.SourceNode && !s.Suspect() && m.isDeleted(s.Key.Node)
}

// addLostEntries adds the entries with lostPrefix that the volumes should have in AnnotationFailedNodes.
func (m *Monitor) addLostEntries(entries map[volume.Handle][]string, pvs []*v1.PersistentVolume) {
	// Until restoreLostNodes has run, no status shows the earlier leader's entries. Dropping them would forget the node.
	if m.current.Load() == nil {
		for _, pv := range pvs {
			for _, node := range listedAsLost(pv) {
				handle := handleOf(m.cfg.Drivers, pv)
				entries[handle] = append(entries[handle], lostPrefix+node)
			}
		}
	}

	for _, s := range m.Statuses() {
		if m.isOnLostNode(s) {
			entries[s.Key.Handle] = append(entries[s.Key.Handle], lostPrefix+s.Key.Node)
		}
	}
}

func listedAsLost(pv *v1.PersistentVolume) (nodes []string) {
	for _, entry := range volume.ListedNodes(pv, AnnotationFailedNodes) {
		if node, ok := strings.CutPrefix(entry, lostPrefix); ok {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// restoreLostNodes resumes the reports of the volumes that an earlier leader has marked.
func (m *Monitor) restoreLostNodes(now time.Time) {
	marked := map[string][]volume.Handle{}
	for name, handle := range m.volumes.handles {
		if pv := m.listers.persistentVolume(name); pv != nil {
			for _, node := range listedAsLost(pv) {
				marked[node] = append(marked[node], handle)
			}
		}
	}

	for node, handles := range marked {
		if m.isDeleted(node) {
			unmarked := func(key volume.Key) bool { return !slices.Contains(handles, key.Handle) }
			m.observeDown(node, nil, slices.DeleteFunc(m.volumesOn(node), unmarked), now)
		}
	}
}
