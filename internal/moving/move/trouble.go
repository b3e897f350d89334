package move

import (
	"cmp"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Troubles describes the nodes that have failed or lost a volume. internal/controller/failover publishes it with each plan, for the power
// fence, the replacer and the reports. It is derived and not stored, and empty while nothing fails. No reader changes it.
type Troubles struct {
	// ByNode has a record for each node that has failed or lost a volume. A volume that fails everywhere is under "".
	ByNode map[string]Trouble
	// MassFailure is true while more nodes are down than the limit allows.
	MassFailure bool
	// FailingStorage describes the lost volumes that keep a circuit breaker open or half-open.
	FailingStorage map[Storage]Finding
}

// Pending returns the moves of all nodes that have not begun, by node.
func (t Troubles) Pending() (moves []Progress) {
	for _, node := range slices.Sorted(maps.Keys(t.ByNode)) {
		moves = append(moves, t.ByNode[node].Pending...)
	}
	return moves
}

// Trouble is the record of one node.
type Trouble struct {
	// Subject has the node's name, and what its remedies depend on.
	Subject Subject
	Phase   nodestate.Phase
	// Fence names the fence that the escalation has reached, or is empty.
	Fence string
	// Pending are the moves that have not begun, with what the deciding fence has found.
	Pending []Progress

	// The fields from here on are zero unless the mode is enforce.
	//
	// Machine is what the plan asks of the power fence.
	Machine MachineOrder
	// Down are the covered pods of a failed node, whether they may leave or not.
	Down []*v1.Pod
	// Leaving are the pods of a failed node whose move or fence has passed all checks and limits.
	Leaving []*v1.Pod
	// HasPodsToMove is true if pods leave now, or after a delay.
	HasPodsToMove bool
}

// MachineOrder is what a plan asks of the power fence. It is zero until the escalation reaches that fence.
type MachineOrder int

const (
	// ReadMachine asks only whether it is off already.
	ReadMachine MachineOrder = iota + 1
	// SwitchMachineOff asks for the fence.
	SwitchMachineOff
	// RebootMachine asks for it too, once the machine has shown that it runs and does not recover. No pod waits for that.
	RebootMachine
)

// Progress is the state of a move, before Word gives it the texts that a user reads.
type Progress struct {
	// Move has the last error as its message. It has a reason only where a release spelled that differently from Why.
	status.Move
	// Why is what the step waits for, or zero.
	Why     Finding
	Outlook Outlook
}

// Outlook is what is known about a move beyond its first obstacle.
type Outlook struct {
	// NextObstacle would keep the pods down even if a user removed the first one. It is zero if none is known.
	NextObstacle Finding
}

// Word returns the move as ha-sidecar status shows it.
func (p Progress) Word(s Subject) status.Move {
	if p.Why.Reason != "" {
		p.Reason = cmp.Or(p.Reason, string(p.Why.Reason))
		p.Message = p.Why.Message(s)
		p.Move.Why = p.Why.Explanation()
		p.Remedy = p.Why.RemedyFor(s)
	}
	return p.Move
}
