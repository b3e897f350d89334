package outage

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/history"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// completedWithin is how long after its end the record of a move usually still changes. A later recovery shows as the end
// of the pod's outage.
const completedWithin = 10 * time.Minute

// Observe returns the outages of the last check, and the moves whose records may have changed since a time.
func (t *Tracker) Observe(since time.Time) (_ history.Observation, complete bool) {
	down := t.described.Load()
	if down == nil || t.checkedAt.Load().IsZero() || slices.ContainsFunc(t.cfg.Leases.Undecided(), t.IsUp) {
		return history.Observation{}, false
	}

	seen := history.Observation{Now: t.cfg.Clock.Now(), Down: *down, ReadySince: t.readySince}
	var named []status.PastMove
	for _, pv := range t.recordedSince(since) {
		m, ok := move.LastMoveOf(pv)
		if !ok || pv.Spec.ClaimRef == nil || !t.isOurs(pv) || t.isAbandoned(m) || !m.Ended.After(since.Add(-completedWithin)) {
			continue
		}

		m.Claims = []string{kube.ClaimOf(pv).String()}
		if len(m.Pods) > 0 {
			named = append(named, m)
		} else {
			seen.Moves = append(seen.Moves, t.withUserOf(pv, m))
		}
	}

	seen.Moves = append(seen.Moves, move.JoinPastMoves(named)...)
	return seen, true
}

// withUserOf completes a record that names no pod. The volume's present user has the same claims, and if it is a member of
// a StatefulSet, the same name.
func (t *Tracker) withUserOf(pv *v1.PersistentVolume, m status.PastMove) status.PastMove {
	users := t.usersOf(pv)
	if len(users) != 1 {
		return m
	}

	m.Claims = nil
	for _, claim := range podstate.ClaimNames(users[0]) {
		m.Claims = append(m.Claims, users[0].Namespace+"/"+claim)
	}
	if move.IsOwnedBy(users[0], "StatefulSet") {
		m.Pods = []string{move.PodName(users[0])}
	}
	return m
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
