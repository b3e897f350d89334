package outage

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/history"
)

// completedWithin is how long after its end the record of a move usually still changes. A later recovery shows as the end
// of the pod's outage.
const completedWithin = 10 * time.Minute

// Observe returns the outages of the last check, and the moves whose records may have changed since a time.
func (t *Tracker) Observe(since time.Time) (_ history.Observation, complete bool) {
	down := t.described.Load()
	if down == nil || t.checkedAt.Load().IsZero() || slices.ContainsFunc(t.cfg.Health.Undecided(), t.IsUp) {
		return history.Observation{}, false
	}

	seen := history.Observation{Now: t.cfg.Clock.Now(), Down: *down, ReadySince: t.readySince}
	for _, pv := range t.recordedSince(since) {
		if m, ok := move.LastMoveOf(pv); ok && pv.Spec.ClaimRef != nil && t.isOurs(pv) && m.Ended.After(since.Add(-completedWithin)) {
			m.Claims = []string{kube.ClaimOf(pv).String()}
			seen.Moves = append(seen.Moves, m)
		}
	}

	seen.Moves = move.JoinPastMoves(seen.Moves)
	return seen, true
}

// recordedSince returns at least the volumes whose last move has ended within completedWithin before a time, or after it.
func (t *Tracker) recordedSince(since time.Time) []*v1.PersistentVolume {
	first, now := since.Add(-completedWithin), t.cfg.Clock.Now()
	switch {
	case now.Sub(first) > time.Hour:
		all, _ := t.volumes.List(labels.Everything()) // listers do not fail
		return all
	case hourOf(first) == hourOf(now):
		return t.recorded(hourOf(now))
	}
	return slices.Concat(t.recorded(hourOf(first)), t.recorded(hourOf(now)))
}

func (t *Tracker) readySince(namespace string, claims []string) (since time.Time) {
	for _, claim := range claims {
		for _, pod := range t.podsOfClaim(namespace + "/" + claim) {
			if move.IsReady(pod) {
				since = move.Latest(since, move.ReadyChangedAt(pod))
			}
		}
	}
	return since
}
