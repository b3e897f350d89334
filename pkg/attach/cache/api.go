package cache

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach/operationexecutor"
	"github.com/ha-sidecar/ha-sidecar/pkg/attach/types"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Mode selects the semantics of the actual state. The package comment lists the differences.
type Mode int

const (
	// Seed follows Kubernetes 1.4.
	Seed Mode = iota
	// Modern follows current Kubernetes.
	Modern
)

// Option configures a cache.
type Option func(*options)

type options struct {
	mode  Mode
	clock clock.PassiveClock
}

// WithMode sets the mode. The default is Seed.
func WithMode(mode Mode) Option { return func(o *options) { o.mode = mode } }

// WithClock replaces the clock that times detach requests.
func WithClock(c clock.PassiveClock) Option { return func(o *options) { o.clock = c } }

func optionsOf(opts []Option) options {
	o := options{mode: Seed, clock: clock.RealClock{}}
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// AttachedVolume is a volume that is attached to a node, or may be.
type AttachedVolume struct {
	operationexecutor.AttachedVolume

	// MountedByNode means that the node may have the volume mounted, so a detach is unsafe.
	MountedByNode bool

	// DetachRequestedTime is when SetDetachRequestTime was first called since
	// the pair was added or ResetDetachRequestTime called; else it is zero.
	DetachRequestedTime time.Time
}

// ActualStateOfWorld tracks which volumes are attached to which nodes. Its methods are atomic and safe
// for concurrent use. Results are copies, except for the VolumeSpecs.
type ActualStateOfWorld interface {
	operationexecutor.ActualStateOfWorldAttacherUpdater

	// AddVolumeNode records that the volume is attached to the node, and reports
	// it. It returns the volume's name. It is an error, and nothing is recorded,
	// if the spec names no volume of an attachable driver.
	AddVolumeNode(volumeSpec *volume.Spec, nodeName string, devicePath string) (v1.UniqueVolumeName, error)

	// SetVolumeMountedByNode sets MountedByNode of the pair, which must exist.
	// In mode Seed false has no effect unless true came before.
	SetVolumeMountedByNode(volumeName v1.UniqueVolumeName, nodeName string, mounted bool) error

	// ResetNodeStatusUpdateNeeded records that the node's status.volumesAttached was written. It fails if
	// nothing was ever reported for the node. In mode Modern it changes nothing, because reading the
	// report resets the flag.
	ResetNodeStatusUpdateNeeded(nodeName string) error

	// ResetDetachRequestTime ends a detach request; without the pair it does
	// nothing.
	ResetDetachRequestTime(volumeName v1.UniqueVolumeName, nodeName string)

	// SetDetachRequestTime starts a detach request unless one is pending, and returns its age. It fails
	// if the pair does not exist.
	SetDetachRequestTime(volumeName v1.UniqueVolumeName, nodeName string) (time.Duration, error)

	// DeleteVolumeNode removes the pair, if it exists, from the cache and the report.
	DeleteVolumeNode(volumeName v1.UniqueVolumeName, nodeName string)

	// VolumeNodeExists reports whether the pair exists, even if it is uncertain.
	VolumeNodeExists(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetAttachedVolumes returns all pairs, in any order.
	GetAttachedVolumes() []AttachedVolume

	// GetAttachedVolumesForNode returns the node's pairs, in any order.
	GetAttachedVolumesForNode(nodeName string) []AttachedVolume

	// GetVolumesToReportAttached returns the new, possibly empty, status.volumesAttached of each node
	// that needs an update, or nil if none does. Mode Seed repeats a node until
	// ResetNodeStatusUpdateNeeded. Mode Modern returns it once: call SetNodeStatusUpdateNeeded if the
	// write fails.
	GetVolumesToReportAttached() map[string][]v1.AttachedVolume

	AttachStates
}

// AttachState is what is known of a volume on a node.
type AttachState int

const (
	// AttachStateDetached: there is no such pair.
	AttachStateDetached AttachState = iota
	// AttachStateAttached: an attach was confirmed.
	AttachStateAttached
	// AttachStateUncertain: the result of an attach or detach is unknown.
	AttachStateUncertain
)

// AttachStates are the methods that Kubernetes 1.4 lacked. Both modes support them.
type AttachStates interface {
	// AddVolumeNodeAs is like AddVolumeNode. If attached is false, the pair is uncertain and the report
	// is unchanged. If volumeName is set, the spec may be nil.
	AddVolumeNodeAs(volumeName v1.UniqueVolumeName, volumeSpec *volume.Spec, nodeName string, devicePath string, attached bool) (v1.UniqueVolumeName, error)

	// MarkVolumeAsUncertain records that the volume may be attached, and clears its device path.
	MarkVolumeAsUncertain(volumeName v1.UniqueVolumeName, volumeSpec *volume.Spec, nodeName string) error

	// GetAttachState returns the pair's state. First make sure that the volume has no pending operation.
	GetAttachState(volumeName v1.UniqueVolumeName, nodeName string) AttachState

	// SetVolumesMountedByNode sets MountedByNode of all pairs of the node from
	// its status.volumesInUse. In mode Modern it also holds for pairs that are
	// added later, until the next call.
	SetVolumesMountedByNode(volumeNames []v1.UniqueVolumeName, nodeName string)

	// SetNodeStatusUpdateNeeded flags the node for another report. It fails if nothing was ever reported
	// for the node.
	SetNodeStatusUpdateNeeded(nodeName string) error

	// GetVolumesToReportAttachedForNode returns one node's report and resets its flag. It returns false
	// if the node needs no update.
	GetVolumesToReportAttachedForNode(nodeName string) (bool, []v1.AttachedVolume)

	// GetAttachedVolumesPerNode returns the pairs that are not uncertain.
	GetAttachedVolumesPerNode() map[string][]operationexecutor.AttachedVolume

	// GetNodesForAttachedVolume returns the nodes to which the volume is
	// attached for certain.
	GetNodesForAttachedVolume(volumeName v1.UniqueVolumeName) []string
}

// VolumeToAttach is a volume that should be attached to a node.
type VolumeToAttach struct {
	operationexecutor.VolumeToAttach
}

// PodToAdd is a pod that uses a volume on a node.
type PodToAdd struct {
	Pod        *v1.Pod
	VolumeName v1.UniqueVolumeName
	NodeName   string
}

// DesiredStateOfWorld tracks which volumes should be attached to which nodes, and for which pods. Its
// methods are atomic and safe for concurrent use. It has no modes.
type DesiredStateOfWorld interface {
	// AddNode starts managing the node. It does nothing if the node is already managed.
	AddNode(nodeName string)

	// AddPod records that the pod on the node uses the volume, and returns the
	// volume's name. A pod that is recorded already stays as it is, spec and
	// all. It is an error, and nothing is recorded, if the node is not managed
	// or the spec names no volume of an attachable driver.
	AddPod(podName types.UniquePodName, pod *v1.Pod, volumeSpec *volume.Spec, nodeName string) (v1.UniqueVolumeName, error)

	// DeleteNode stops managing the node. It fails only if the node still has volumes to attach.
	DeleteNode(nodeName string) error

	// DeletePod removes the pod, if present, from the volume on the node. The volume is removed with its last pod.
	DeletePod(podName types.UniquePodName, volumeName v1.UniqueVolumeName, nodeName string)

	// NodeExists reports whether the node is managed.
	NodeExists(nodeName string) bool

	// VolumeExists reports whether the volume should be attached to the node.
	VolumeExists(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetVolumesToAttach returns what should be attached, in any order.
	GetVolumesToAttach() []VolumeToAttach

	// GetPodToAdd returns each pod once, with only one of its volumes.
	GetPodToAdd() map[types.UniquePodName]PodToAdd

	MultiAttach
}

// MultiAttach helps to report volumes that cannot be attached because another node uses them.
type MultiAttach interface {
	// SetMultiAttachError records that the error was reported, until the volume leaves the node.
	SetMultiAttachError(volumeName v1.UniqueVolumeName, nodeName string)

	// MultiAttachErrorReported reports whether SetMultiAttachError was called.
	MultiAttachErrorReported(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetVolumePodsOnNodes returns the pods that use the volume on the nodes.
	GetVolumePodsOnNodes(nodeNames []string, volumeName v1.UniqueVolumeName) []*v1.Pod
}
