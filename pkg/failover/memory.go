package failover

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Memory is the state that one decision hands to the next.
type Memory struct {
	// Breaker is the strictest circuit breaker. breakers has each that is not closed.
	Breaker  Breaker
	breakers map[budget.Circuit]budget.Breaker
	// machines is the circuit breaker that only a power-off must pass.
	machines budget.Breaker
	// Trials are the moves that the half-open circuit breaker let through, until
	// they have succeeded.
	Trials []Trial
	// Cleared has the volumes for which a node need not be held any longer: a trial moved them off it, or a
	// pod has no other node. Their suspect verdicts are ignored.
	Cleared map[volume.Key]struct{}
	// Spent are the moves of the last minute, oldest first.
	Spent []Spending
	// Grants are the moves that have passed the limits, by UID of the pod or
	// of the VolumeAttachment.
	Grants map[types.UID]Grant
	// Workloads are the moves of a workload so far.
	Workloads map[Workload]History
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
	return m.breakers[budget.Ledger{Breakers: m.breakers}.CircuitOf(move.StorageOf(pv))].Open
}

func (m Memory) clears(v volume.Verdict) bool {
	_, cleared := m.Cleared[v.Key]
	return cleared && v.Suspect()
}

// Breaker is the state of the circuit breaker. The zero value is closed.
type Breaker struct {
	// Open is true in the open and the half-open state. The breaker is half-open if Trials is above zero.
	Open bool `json:"open"`
	// Since is when it opened.
	Since time.Time `json:"since,omitzero"`
	// Until is when an open breaker becomes half-open.
	Until time.Time `json:"until,omitzero"`
	// Trials is how many moves may be under way at once in half-open state.
	Trials int `json:"trials,omitempty"`
	// Failures counts the trials that failed in a row; each doubles the pause.
	Failures int `json:"failures,omitempty"`
	// Calm is the time since which the failing nodes are within the limit and no trial runs, or zero.
	Calm time.Time `json:"calm,omitzero"`
	// LastFailure is the time of the latest failure among those that opened it.
	LastFailure time.Time `json:"-"`
}

// BreakerState is one of the three states of a circuit breaker.
type BreakerState string

// The states of the circuit breaker.
const (
	// BreakerClosed allows moves.
	BreakerClosed BreakerState = "closed"
	// BreakerOpen blocks all moves.
	BreakerOpen BreakerState = "open"
	// BreakerHalfOpen allows a few moves, as trials.
	BreakerHalfOpen BreakerState = "half-open"
)

// State names the state of the breaker.
func (b Breaker) State() BreakerState { return BreakerState(budget.Breaker(b).State()) }

// Trial is a move that the half-open circuit breaker let through.
type Trial struct {
	// Node is the one that the pods left.
	Node    string
	Volumes []volume.Handle
	// Bystanders are the pods that use the volumes on that node or another failing one, and were not moved.
	Bystanders []types.UID
	At         time.Time
	// Runs is the time since which all other pods of the volumes have been running and healthy, or zero.
	Runs time.Time
	// Over is true once the trial has failed. It still succeeds if its pods run later.
	Over bool
}

// Spending is a number of pods granted at a time.
type Spending struct {
	At   time.Time
	Pods int
}

// Grant is a move that has passed the limits.
type Grant struct {
	At time.Time
	// Seen is when a decision last concerned it.
	Seen time.Time
	// Node is the node that the object leaves.
	Node string
	// Moving is true while the last answer was to move it, and MovingSince is when such answers began.
	Moving      bool
	MovingSince time.Time
	// Pod is the pod as it was; nil for a VolumeAttachment.
	Pod *v1.Pod
	// Gone is when the object was first missing from its node.
	Gone time.Time
}

// Workload identifies a pod across its replacements.
type Workload struct {
	// Owner is the UID of the pods' controller, or of a pod without one.
	Owner types.UID
	// Member distinguishes the pods of one owner: the pod's name in a StatefulSet, otherwise the name of
	// its first claim.
	Member string
}

// History is how often a workload was moved, and when last.
type History struct {
	Moves int
	Last  time.Time
}
