package plan

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Memory is the state that one decision hands to the next.
type Memory struct {
	budget.Ledger
	// Cleared has the volumes for which a node need not be held any longer: a trial moved them off it, or a
	// pod has no other node. Their suspect verdicts are ignored.
	Cleared sets.Set[volume.Key]
	// Idle is the time since which each attachment of a failing volume has had no pod.
	Idle map[types.UID]time.Time
	// MountHolds has the latest hold for pods that could not mount, by their namespace.
	MountHolds map[string]MountHold
	// MountTries has the holds so far for each volume that still fails to mount on a node.
	MountTries map[volume.Key][]MountHold
}

// hasGrant reports whether an earlier decision has granted the move of an object.
func (m Memory) hasGrant(uid types.UID) bool {
	_, granted := m.Grants[uid]
	return granted
}

// hasOpenBreaker reports whether the last decision found a mass failure that concerns a volume, which may be nil.
func (m Memory) hasOpenBreaker(pv *v1.PersistentVolume) bool {
	return m.Breakers[m.CircuitOf(move.StorageOf(pv))].Open
}

func (m Memory) clears(v volume.Verdict) bool {
	return m.Cleared.Has(v.Key) && v.Suspect()
}
