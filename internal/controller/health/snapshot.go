package health

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// transitions returns the changes since the last call, sorted by key.
func (t *tracker) transitions() []transition {
	var changes []transition
	for _, key := range slices.SortedFunc(maps.Keys(t.dirty), compareKeys) {
		from, known := t.published[key]
		if !known {
			from = Status{Verdict: volume.Verdict{Key: key, State: volume.StateHealthy}}
		}

		to := Status{Verdict: volume.Verdict{Key: key, State: volume.StateHealthy}}
		if e := t.entries[key]; e != nil {
			to = e.status(key)
			t.dropIdle(key, e)
		}

		if !to.Abnormal() {
			delete(t.published, key)
		} else {
			t.published[key] = to
		}

		matters := known || to.Abnormal()
		if matters && !sameStatus(from, to) {
			changes = append(changes, transition{from: from, to: to})
		}
	}

	clear(t.dirty)
	return changes
}

// syncNodeFailures updates onFailedNode, and reports whether it has changed. It comes before transitions, which
// forgets the dirty keys.
func (t *tracker) syncNodeFailures() (changed bool) {
	for key := range t.dirty {
		e := t.entries[key]
		failed := e != nil && e.showsFailureOf(key.Node)
		changed = changed || failed != t.onFailedNode.Has(key)
		if failed {
			t.onFailedNode.Insert(key)
		} else {
			t.onFailedNode.Delete(key)
		}
	}
	return changed
}

func (t *tracker) failedNodes() []string {
	nodes := sets.New[string]()
	for key := range t.onFailedNode {
		nodes.Insert(key.Node)
	}
	return sets.List(nodes)
}

func (t *tracker) dropIdle(key volume.Key, e *entry) {
	if !e.idle() {
		return
	}

	delete(t.entries, key)
	delete(t.byNode[key.Node], key)
	if len(t.byNode[key.Node]) == 0 {
		delete(t.byNode, key.Node)
	}
}

// claimChange is the controller plugin's current conditions for a volume.
type claimChange struct {
	handle     volume.Handle
	conditions []volume.Condition
}

// claimChanges returns the volumes whose claims may need an update since the last call.
func (t *tracker) claimChanges() []claimChange {
	var changes []claimChange
	for _, handle := range slices.Sorted(maps.Keys(t.dirtyClaims)) {
		change := claimChange{handle: handle}
		if e := t.entries[volume.Key{Handle: handle}]; e != nil {
			if obs := e.observations[origin{source: volume.SourceController}]; obs != nil {
				change.conditions = obs.conditions
			}
		}
		changes = append(changes, change)
	}

	if len(changes) > 0 {
		t.dirtyClaims = sets.Set[volume.Handle]{} // the initial list has grown it to all volumes
	}
	return changes
}

func sameStatus(a, b Status) bool {
	return a.Verdict == b.Verdict && a.Waiting == b.Waiting && slices.Equal(a.Conditions, b.Conditions)
}

func compareKeys(a, b volume.Key) int {
	if c := strings.Compare(string(a.Handle), string(b.Handle)); c != 0 {
		return c
	}
	return strings.Compare(a.Node, b.Node)
}

// snapshot is an immutable view of the tracker for other goroutines.
type snapshot struct {
	// statuses are all adverse keys, in the order of compareKeys.
	statuses []Status
	// verdicts are the statuses that are not outranked.
	verdicts []volume.Verdict
	abnormal sets.Set[volume.Key]
	// abnormalNodes are the nodes of those keys. failedNodes are the ones that are confirmed to be down, sorted.
	abnormalNodes sets.Set[string]
	failedNodes   []string
}

func (t *tracker) snapshot() *snapshot {
	s := &snapshot{
		statuses: make([]Status, 0, len(t.published)),
		verdicts: make([]volume.Verdict, 0, len(t.published)),
		abnormal: make(sets.Set[volume.Key], len(t.published)),

		abnormalNodes: sets.New[string](),
		failedNodes:   t.failedNodes(),
	}

	for _, key := range slices.SortedFunc(maps.Keys(t.published), compareKeys) {
		status := t.published[key]
		s.statuses = append(s.statuses, status)
		s.abnormal.Insert(key)
		s.abnormalNodes.Insert(key.Node)
		if !t.outranked(status) {
			s.verdicts = append(s.verdicts, status.Verdict)
		}
	}
	return s
}

// outranked reports whether a node's verdict is hidden because the volume is lost or inaccessible
// everywhere, so that a move cannot help. A suspicion stays visible: it keeps pods off the node, and
// moves none.
func (t *tracker) outranked(s Status) bool {
	if s.Key.Everywhere() || s.Suspect() {
		return false
	}
	everywhere := t.published[volume.Key{Handle: s.Key.Handle}]
	return everywhere.Confirmed && everywhere.State.Severity() >= volume.StateInaccessible.Severity()
}

// worstByState counts the volumes by the worst state of any of their keys.
func (s *snapshot) worstByState() map[volume.State]int {
	counts := map[volume.State]int{}
	for i := 0; i < len(s.statuses); {
		handle := s.statuses[i].Key.Handle
		worst := volume.StateHealthy
		for ; i < len(s.statuses) && s.statuses[i].Key.Handle == handle; i++ {
			if state := s.statuses[i].State; state.Severity() > worst.Severity() {
				worst = state
			}
		}
		counts[worst]++
	}
	return counts
}
