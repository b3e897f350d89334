package survey

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// listPastMoves reads the moves that the PersistentVolumes record, newest first.
func (s *Surveyor) listPastMoves() []status.PastMove {
	var records []status.PastMove
	for _, pv := range list[v1.PersistentVolume](s.volumes) {
		if m, found := move.LastMoveOf(pv); found && s.isOurs(pv) {
			m.Claims = []string{claimOf(pv)}
			records = append(records, m)
		}
	}
	return move.JoinPastMoves(records)
}
