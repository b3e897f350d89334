package move

import (
	"cmp"
	"encoding/json"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// JoinPastMoves makes one move of the records by which the same pods left a node at the same time, and sorts the newest
// first. Each volume has a record of its own, and each driver may have its own installation.
func JoinPastMoves(records []status.PastMove) (moves []status.PastMove) {
	byPods := func(a, b status.PastMove) int {
		return cmp.Or(cmp.Compare(a.From, b.From), slices.Compare(a.Pods, b.Pods))
	}
	records = slices.SortedFunc(slices.Values(records), func(a, b status.PastMove) int {
		return cmp.Or(byPods(a, b), a.Began.Compare(b.Began), slices.Compare(a.Claims, b.Claims))
	})

	for _, m := range records {
		m.Claims = slices.Clone(m.Claims)
		if last := len(moves) - 1; last >= 0 && byPods(moves[last], m) == 0 && isPartOf(moves[last], m) {
			addRecord(&moves[last], m)
		} else {
			moves = append(moves, m)
		}
	}

	for i := range moves {
		moves[i].Claims = sets.List(sets.New(moves[i].Claims...).Delete(""))
	}
	slices.SortFunc(moves, func(a, b status.PastMove) int {
		return cmp.Or(b.Ended.Compare(a.Ended), slices.Compare(a.Claims, b.Claims))
	})
	return moves
}

// isPartOf reports whether a record belongs to a move of the same pods that began no later. Without the names of the
// pods, only the same start shows that.
func isPartOf(m, record status.PastMove) bool {
	overlaps := len(m.Pods) > 0 && !record.Began.After(m.Ended)
	return overlaps || record.Began.Equal(m.Began)
}

// addRecord extends a move by a further volume. A step is done once it is done for all volumes.
func addRecord(m *status.PastMove, record status.PastMove) {
	m.Claims = append(m.Claims, record.Claims...)
	m.Failed = Earlier(m.Failed, record.Failed)
	m.Confirmed = Earlier(m.Confirmed, record.Confirmed)

	m.Fenced = Latest(m.Fenced, record.Fenced)
	m.Ended = Latest(m.Ended, record.Ended)
	m.Recreated = Latest(m.Recreated, record.Recreated)
	m.Attached = Latest(m.Attached, record.Attached)
	m.Recovered = Latest(m.Recovered, record.Recovered)
	m.Unwanted = m.Unwanted && record.Unwanted
}

// LastMoveOf returns the record of a volume's last move, which is kept in an annotation of the PersistentVolume.
func LastMoveOf(pv *v1.PersistentVolume) (m status.PastMove, ok bool) {
	value := pv.Annotations[status.AnnotationLastMove]
	ok = value != "" && json.Unmarshal([]byte(value), &m) == nil
	return m, ok && m.From != ""
}
