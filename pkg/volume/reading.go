package volume

import (
	"errors"
	"time"
)

// ErrNoHealth means that the driver does not report volume health. It is not a failure.
var ErrNoHealth = errors.New("the driver reports no volume health")

// ConditionKind is the category of an adverse health condition.
type ConditionKind string

const (
	// DataLoss: data of the volume is lost. Reported, never acted on.
	DataLoss ConditionKind = "DataLoss"
	// Inaccessible: the volume cannot be reached, from one node or from all
	// (see Key.Everywhere).
	Inaccessible ConditionKind = "Inaccessible"
	// Damaged: the mount is unusable, but remounting on the same node would fix it.
	Damaged ConditionKind = "Damaged"
	// Degraded: the volume works with reduced capability. Reported only.
	Degraded ConditionKind = "Degraded"
	// Abnormal is VolumeCondition.abnormal of CSI 1.3 to 1.12, which names neither the problem nor the
	// node.
	Abnormal ConditionKind = "Abnormal"
	// UnknownCondition is a category that this version does not know. It is
	// not healthy, and it is no reason to act (CSI: an unknown
	// VolumeHealthErrorType must be ignored).
	UnknownCondition ConditionKind = "Unknown"
)

// Condition is one adverse health condition of a volume.
type Condition struct {
	Kind ConditionKind `json:"kind"`
	// Reason is CamelCase and machine-readable, 256 bytes at most.
	Reason string `json:"reason,omitempty"`
	// Message is for people, valid UTF-8, 1024 bytes at most.
	Message string `json:"message,omitempty"`
	// OnNetwork is true if the node has the volume mounted as a network filesystem, or by a FUSE daemon that has died.
	OnNetwork bool `json:"onNetwork,omitempty"`
	// OnDisk is true if it has the volume mounted as a filesystem that is for one node, such as ext4.
	OnDisk bool `json:"onDisk,omitempty"`
}

// Source is where a reading comes from.
type Source string

const (
	// SourceController: the controller plugin, polled. Confirmed by number of
	// consecutive observations.
	SourceController Source = "controller"
	// SourcePodStatus: Pod.status.volumeStatuses, written on change only by the
	// kubelet. Confirmed by age.
	SourcePodStatus Source = "pod-status"
	// SourceCSINodeStatus: CSINode.status.storageHealth, written on change only
	// by the kubelet. Confirmed by age.
	SourceCSINodeStatus Source = "csinode-status"
	// SourceMount: the kubelet's events about a volume that it cannot mount for a
	// pod. Confirmed by age.
	SourceMount Source = "mount"
	// SourceNode: the node's Ready condition, once the node has stopped responding.
	// Confirmed by a live read of the Node and its Lease.
	SourceNode Source = "node"
	// SourceNodeMonitor: the report of the node monitor, written on a change and refreshed
	// while a volume fails. Confirmed by age.
	SourceNodeMonitor Source = "node-monitor"
	// SourceStuck: the volume's pods on the node were deleted, and it is overdue to leave. Confirmed by age.
	SourceStuck Source = "stuck"
)

// Polled reports whether the source is queried periodically, rather than stored on change.
func (s Source) Polled() bool { return s == SourceController }

// Reading is one report of a volume's health. A failed call produces no reading.
type Reading struct {
	Key    Key
	Source Source
	// Conditions is empty for an explicitly healthy answer.
	Conditions []Condition
	// Started is when the call began, or when a stored status was first seen,
	// by this process's clock.
	Started time.Time
	// Spread is how much later another node may report the same failure. Confirmation waits that long, so
	// that a storage failure is not treated as the failure of one node.
	Spread time.Duration
	// Mount is set only by SourceMount.
	Mount MountErrors
}

// MountErrors sums up the kubelet's events about a volume that it cannot mount for a pod.
type MountErrors struct {
	// First and Last are the times of the first and the latest error, by the kubelet's clock.
	First, Last time.Time
	// Tried is when the latest attempt failed. It is before Last if that event only repeats the driver's answer to an attach.
	Tried time.Time
	// TimedOut is true if a call to the driver for any of the pod's volumes has timed out. That call may still be
	// checking or creating a filesystem, whatever the driver has answered since.
	TimedOut bool
	// NoPlugin is true if the latest attempt has not reached the driver's plugin.
	NoPlugin bool
}

// Healthy reports whether the reading is an explicit healthy answer.
func (r Reading) Healthy() bool { return len(r.Conditions) == 0 }

// Sweep is the result of querying all of the driver's volumes once.
type Sweep struct {
	Readings []Reading
	// Complete is true if every page or volume was read. An incomplete sweep has the partial readings.
	Complete bool
	// AbnormalOnly is true when the driver lists adverse volumes only, so that
	// absence from two complete sweeps in a row is a recovery.
	AbnormalOnly bool
	// Skipped counts entries that could not be used: without a volume, without
	// a status, with an empty handle.
	Skipped int
}
