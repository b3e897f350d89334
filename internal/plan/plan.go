package plan

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Plan is what should happen in the cluster. hacontroller, the fences, the replacer, the events and status all read this
// one form. It is derived and not stored, has no nodes and no volumes while nothing fails, and no reader changes it.
type Plan struct {
	// Nodes has each node that has failed or lost a volume. A volume that fails everywhere is under "".
	Nodes map[string]Node
	// Volumes are the unhealthy ones, once for each node, the earliest confirmed first.
	Volumes []Volume

	// Breaker is the strictest of the circuit breakers.
	Breaker status.Breaker
	// MassFailure is true while more nodes are down than the limit allows.
	MassFailure bool
	// FailingStorage describes the lost volumes that keep a circuit breaker open or half-open.
	FailingStorage map[move.Storage]move.Finding
	// Overdue are the nodes whose Leases had expired.
	Overdue []string

	// Due is when to plan again even if nothing changes, or zero.
	Due time.Time
	// Memory goes into the next Snapshot.
	Memory Memory
}

// Node is what should happen to one node.
type Node struct {
	// Subject has the node's name, and what its remedies depend on.
	Subject move.Subject
	Phase   nodestate.Phase
	// Fence names the fence that the escalation has reached, or is empty.
	Fence string
	// Pending are the moves that have not begun, with what the deciding fence has found.
	Pending []move.Progress

	// The fields from here on make other controllers act, so they are zero unless the mode is enforce.
	//
	// Moves are those that hacontroller is to carry out now. They have no volume in common.
	Moves []*Move
	// Machine is what the power fence is to do.
	Machine MachineOrder
	// LostStorage is true if the network fence may cut the node off although it responds.
	LostStorage bool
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

// Volume is the decision about one unhealthy volume on one node.
type Volume struct {
	Key volume.Key
	// PV is empty unless exactly one PersistentVolume has the handle.
	PV string
	// Findings are the arguments for and against a move, in the order of the checks. There is at least one.
	Findings move.Findings
	// Move is what a move would affect. It is nil if none was considered. Volumes that fail together share it.
	Move *Move
	// Leads is true for the first of those volumes.
	Leads bool
	// Due is when to plan this volume again even if nothing changes, or zero.
	Due time.Time
}

// Move is a closure: the pods and volumes that must leave a node together.
type Move struct {
	// FailingPV names the PersistentVolume for whose failure the move was planned.
	FailingPV string
	Pods      []*v1.Pod
	Volumes   []MovedVolume
}

// MovedVolume is a volume of a closure.
type MovedVolume struct {
	volume.Target
	Handle volume.Handle
	// Attachment names its VolumeAttachment on the node, if it has one.
	Attachment string
	// Staying are the pods that use the volume, cannot move, and keep no other pod from moving.
	Staying []StayingPod
}

// StayingPod is a pod that stays while others leave its volume.
type StayingPod struct {
	Pod *v1.Pod
	Why move.Finding
}

// Targets returns the volumes as hacontroller takes them.
func (m *Move) Targets() []volume.Target {
	return convert(m.Volumes, func(vol MovedVolume) volume.Target { return vol.Target })
}

// NodeNames returns the keys of Nodes, sorted.
func (p Plan) NodeNames() []string { return slices.Sorted(maps.Keys(p.Nodes)) }

// Pending returns the moves of all nodes that have not begun, by node.
func (p Plan) Pending() (moves []move.Progress) {
	for _, node := range p.NodeNames() {
		moves = append(moves, p.Nodes[node].Pending...)
	}
	return moves
}

// HasReason reports whether any volume has a finding with that reason.
func (p Plan) HasReason(reason move.Reason) bool {
	return slices.ContainsFunc(p.Volumes, func(vol Volume) bool {
		return slices.ContainsFunc(vol.Findings, func(f move.Finding) bool { return f.Reason == reason })
	})
}

func convert[From, To any](from []From, each func(From) To) (to []To) {
	for _, item := range from {
		to = append(to, each(item))
	}
	return to
}
