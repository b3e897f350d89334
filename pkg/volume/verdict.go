package volume

import "time"

// State is the health of a volume. Severity orders the states.
type State string

const (
	// StateUnknown: there is no usable reading. Never a reason to act.
	StateUnknown State = "Unknown"
	// StateHealthy: an explicit healthy answer, or two complete sweeps without
	// the volume.
	StateHealthy State = "Healthy"
	// StateDegraded: reduced capability, or abnormal for an unspecified reason. Reported only.
	StateDegraded State = "Degraded"
	// StateInaccessible: cannot be reached from the verdict's node, or from
	// anywhere when the key names no node.
	StateInaccessible State = "Inaccessible"
	// StateDataLoss: reported only.
	StateDataLoss State = "DataLoss"
)

// Severity orders states: the worst wins when sources disagree (CSI: "CO SHALL
// assume the worst case is the truth").
func (s State) Severity() int {
	switch s {
	case StateDataLoss:
		return 4
	case StateInaccessible:
		return 3
	case StateDegraded:
		return 2
	case StateHealthy:
		return 1
	default:
		return 0
	}
}

// Verdict is the health monitor's conclusion about a volume, on one node or on all.
type Verdict struct {
	Key   Key
	State State
	// Confirmed is true once the configured number of observations, or the
	// configured age, is reached. Only a confirmed verdict is acted on.
	Confirmed bool
	// Since is when the state was first observed without interruption, by this
	// process's clock.
	Since time.Time
	// ConfirmedAt is when it was confirmed; zero while it is not.
	ConfirmedAt time.Time
	// SuspectUntil is set once the key is no longer observed, because its VolumeAttachment or the affected
	// pod is gone. Until then the node is not trusted with the volume.
	SuspectUntil time.Time
	// AlsoReported is true if a suspicion or a failing mount decides the verdict, and another source reports a failure
	// that may not be confirmed yet.
	AlsoReported bool `json:",omitempty"`
	// MountFails is true if a pod on the node is confirmed to be stuck mounting the volume.
	MountFails bool
	// Mount has the errors of that pod.
	Mount MountErrors `json:",omitzero"`
	// PathLost is true if the node is, or was last, confirmed not to reach the volume, even if Source is another report.
	PathLost bool
	// Remount is true if only the mount has failed. The node may use the volume again after unmounting it.
	Remount bool
	// Stalled is true if I/O hangs and no error is confirmed. The storage may still ride that out.
	Stalled bool
	// OnNetwork is true if the node has reported the volume as a network filesystem.
	OnNetwork bool
	// OnDisk is true if the node has reported it as a disk filesystem.
	OnDisk  bool
	Reason  string
	Message string
	Source  Source
}

// ReasonNodeHeld is the Reason of a suspicion that a new leader has read from the hold of a node.
const ReasonNodeHeld = "NodeHeld"

// FailsFromNode reports whether the volume is confirmed inaccessible from one node, the only verdict
// that can start a failover.
func (v Verdict) FailsFromNode() bool {
	return v.State == StateInaccessible && v.Confirmed && !v.Key.Everywhere()
}

// Suspect reports whether the verdict is kept from memory and no longer
// observed.
func (v Verdict) Suspect() bool { return !v.SuspectUntil.IsZero() }
