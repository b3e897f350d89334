package cache

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach/operationexecutor"
	"github.com/ha-sidecar/ha-sidecar/pkg/attach/types"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Mode says which rules the methods of the seed follow. The package comment
// lists the differences.
type Mode int

const (
	// Seed are the rules of Kubernetes 1.4, from which the interfaces are.
	Seed Mode = iota
	// Modern are the rules that Kubernetes has come to since.
	Modern
)

// Option changes how a cache is made.
type Option func(*options)

type options struct {
	mode  Mode
	clock clock.PassiveClock
}

// WithMode chooses the rules; without it they are those of Seed.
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

	// MountedByNode is true where the node has the volume mounted, as far as is
	// known, so that it is not safe to detach.
	MountedByNode bool

	// DetachRequestedTime is when SetDetachRequestTime was first called since
	// the pair was added or ResetDetachRequestTime called; else it is zero.
	DetachRequestedTime time.Time
}

// ActualStateOfWorld is what is known of which volumes are attached to which
// nodes. Its methods may be called from any goroutine, and each takes effect at
// one instant. What they return is the caller's own, but for the VolumeSpecs.
type ActualStateOfWorld interface {
	operationexecutor.ActualStateOfWorldAttacherUpdater

	// AddVolumeNode records that the volume is attached to the node, and reports
	// it. It returns the volume's name. It is an error, and nothing is recorded,
	// if the spec names no volume of an attachable driver.
	AddVolumeNode(volumeSpec *volume.Spec, nodeName string, devicePath string) (v1.UniqueVolumeName, error)

	// SetVolumeMountedByNode sets MountedByNode of the pair, which must exist.
	// In mode Seed false has no effect unless true came before.
	SetVolumeMountedByNode(volumeName v1.UniqueVolumeName, nodeName string, mounted bool) error

	// ResetNodeStatusUpdateNeeded tells that the node's status.volumesAttached
	// was written. It is an error if nothing was ever reported for the node. In
	// mode Modern it changes nothing: taking the report has reset the flag.
	ResetNodeStatusUpdateNeeded(nodeName string) error

	// ResetDetachRequestTime ends a detach request; without the pair it does
	// nothing.
	ResetDetachRequestTime(volumeName v1.UniqueVolumeName, nodeName string)

	// SetDetachRequestTime begins a detach request, unless one is going on, and
	// returns how long it has been going on. It is an error if there is no such
	// pair.
	SetDetachRequestTime(volumeName v1.UniqueVolumeName, nodeName string) (time.Duration, error)

	// DeleteVolumeNode forgets the pair, and takes it out of the report; without
	// the pair it does nothing.
	DeleteVolumeNode(volumeName v1.UniqueVolumeName, nodeName string)

	// VolumeNodeExists reports whether the pair is recorded, be it uncertain.
	VolumeNodeExists(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetAttachedVolumes returns all pairs, in any order.
	GetAttachedVolumes() []AttachedVolume

	// GetAttachedVolumesForNode returns the node's pairs, in any order.
	GetAttachedVolumesForNode(nodeName string) []AttachedVolume

	// GetVolumesToReportAttached returns, for each node whose
	// status.volumesAttached has to be written, what to write: an empty list
	// too, and nil if there is no such node. In mode Seed nodes come again until
	// ResetNodeStatusUpdateNeeded; in mode Modern they come once, and whoever
	// fails to write calls SetNodeStatusUpdateNeeded.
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
	// AttachStateUncertain: an attach or a detach was begun, and its end is not
	// known.
	AttachStateUncertain
)

// AttachStates is what ActualStateOfWorld has beyond the seed. These methods do
// the same in both modes.
type AttachStates interface {
	// AddVolumeNodeAs is AddVolumeNode for a pair that may be uncertain: then
	// attached is false, and the pair is not reported, or stays reported if it
	// was. With a volumeName the spec is not looked at, and may be nil.
	AddVolumeNodeAs(volumeName v1.UniqueVolumeName, volumeSpec *volume.Spec, nodeName string, devicePath string, attached bool) (v1.UniqueVolumeName, error)

	// MarkVolumeAsUncertain tells that the volume may be attached to the node.
	// Its device path is forgotten.
	MarkVolumeAsUncertain(volumeName v1.UniqueVolumeName, volumeSpec *volume.Spec, nodeName string) error

	// GetAttachState is to be read after, not before, the caller has made sure
	// that no operation on the volume is going on.
	GetAttachState(volumeName v1.UniqueVolumeName, nodeName string) AttachState

	// SetVolumesMountedByNode sets MountedByNode of all pairs of the node from
	// its status.volumesInUse. In mode Modern it also holds for pairs that are
	// added later, until the next call.
	SetVolumesMountedByNode(volumeNames []v1.UniqueVolumeName, nodeName string)

	// SetNodeStatusUpdateNeeded makes the node be reported again. It is an error
	// if nothing was ever reported for it.
	SetNodeStatusUpdateNeeded(nodeName string) error

	// GetVolumesToReportAttachedForNode takes the report of one node, and is
	// false if its status.volumesAttached does not have to be written.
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

// DesiredStateOfWorld is which volumes should be attached to which nodes, and
// the pods for which. Its methods may be called from any goroutine, and each
// takes effect at one instant. The modes do not differ here.
type DesiredStateOfWorld interface {
	// AddNode begins to manage the node; its volumes stay if it is managed
	// already.
	AddNode(nodeName string)

	// AddPod records that the pod on the node uses the volume, and returns the
	// volume's name. A pod that is recorded already stays as it is, spec and
	// all. It is an error, and nothing is recorded, if the node is not managed
	// or the spec names no volume of an attachable driver.
	AddPod(podName types.UniquePodName, pod *v1.Pod, volumeSpec *volume.Spec, nodeName string) (v1.UniqueVolumeName, error)

	// DeleteNode ends managing the node. It is an error if volumes should be
	// attached to it; a node that is not managed is none.
	DeleteNode(nodeName string) error

	// DeletePod forgets that the pod uses the volume on the node, and with its
	// last pod the volume. Without them it does nothing.
	DeletePod(podName types.UniquePodName, volumeName v1.UniqueVolumeName, nodeName string)

	// NodeExists reports whether the node is managed.
	NodeExists(nodeName string) bool

	// VolumeExists reports whether the volume should be attached to the node.
	VolumeExists(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetVolumesToAttach returns what should be attached, in any order.
	GetVolumesToAttach() []VolumeToAttach

	// GetPodToAdd returns each pod once, with one of its volumes: whoever
	// deletes what it returns has deleted a pod with n volumes after n times.
	GetPodToAdd() map[types.UniquePodName]PodToAdd

	MultiAttach
}

// MultiAttach is what DesiredStateOfWorld has beyond the seed: what is needed
// to tell of a volume that cannot be attached because it is in use elsewhere.
type MultiAttach interface {
	// SetMultiAttachError notes that this was told; it is forgotten with the
	// volume on the node.
	SetMultiAttachError(volumeName v1.UniqueVolumeName, nodeName string)

	// MultiAttachErrorReported reports whether it was noted.
	MultiAttachErrorReported(volumeName v1.UniqueVolumeName, nodeName string) bool

	// GetVolumePodsOnNodes returns the pods that use the volume on the nodes.
	GetVolumePodsOnNodes(nodeNames []string, volumeName v1.UniqueVolumeName) []*v1.Pod
}
