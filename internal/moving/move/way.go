// Package move has the rule that decides how a pod may leave its node, and the reasons why it may not. Both controllers
// and all reports use it, so that they agree.
//
// A pod passes through it in three steps:
//
//  1. A Reader collects the facts about the pod: its owner, its opt-outs and its volumes (objects.go, pod.go, scope.go,
//     shareddisk.go).
//  2. Choose takes those and the state of the node, and returns a Way, or the Finding by which the pod stays (way.go).
//     The planner calls it with cached objects, and pkg/hacontroller again with live ones. NextFence says which fence is
//     due (escalation.go).
//  3. Each Reason has a Row, from which events and status get its meaning, its deadline and its remedy (row.go,
//     finding.go, wayout.go).
package move

import "github.com/ha-sidecar/ha-sidecar/pkg/volume"

// Way is how a pod leaves its node.
type Way string

// The three ways, and what keeps each to one writer.
const (
	// Stay means that the pod does not leave.
	Stay Way = ""
	// Ask means that the pod is evicted. Kubernetes orders the two mounts, as in any drain.
	Ask Way = "ask"
	// MachineOff means that the pod is force-deleted, since nothing runs on its node.
	MachineOff Way = "machine off"
	// BehindFence means that the pod is force-deleted once the storage has acknowledged the fence.
	BehindFence Way = "behind a fence"
)

// NeedsDestination reports whether a pod is removed in this way only if its successor could run. That needs another
// node that fits, unless mounting the volume again on the same node repairs it. A pod on a machine that is off has
// nothing to lose.
func (w Way) NeedsDestination() bool { return w == Ask || w == BehindFence }

// Node is what the rule needs to know about the node that a pod would leave.
type Node struct {
	// Responds is true if its kubelet can be asked to stop a pod.
	Responds bool
	// Off is true if the machine is known to be off.
	Off bool
	// Fence is what the available fence would cut off, or zero if there is no fence.
	Fence volume.FenceScope
	// Unattached is true if the driver never attaches the volumes in question (attachRequired: false). No storage fence is
	// possible then, because its state is kept in an annotation of the VolumeAttachment.
	Unattached bool
	// LostStorage is true if it has lost all volumes that a fence of ScopeDriver would cut off.
	LostStorage bool
}

// CanFence reports whether the node's access can be revoked. A node that responds is not cut off from all
// its volumes for the sake of one.
func (n Node) CanFence() bool {
	switch n.Fence {
	case volume.ScopeVolume:
		return !n.Unattached
	case volume.ScopeDriver:
		noVolumeWorks := !n.Responds || n.LostStorage
		return !n.Unattached && noVolumeWorks
	case volume.ScopeMachine:
		return !n.Responds
	}
	return false
}

// Pod is what the rule needs to know about a pod. Each string explains one risk to the user, and is empty if the pod
// does not have that risk.
type Pod struct {
	// Names are the namespaces of the pods that these strings name.
	Names Namespaces
	// Objection holds against every way: the pod has opted out, or no controller recreates it elsewhere.
	Objection Finding
	// Loss describes what the pod's deletion would destroy, although it works again if the failure ends.
	Loss string
	// Stuck is true if the pod was asked to stop, and has not.
	Stuck bool
	// Unordered names a volume without a VolumeAttachment. Kubernetes would not make the successor wait for its unmount.
	Unordered string
	// Overlaps names a disk filesystem that Kubernetes would give to a second node, such as ext4 on a ReadWriteMany
	// volume.
	Overlaps string
	// Scatters names such a disk that several pods share. Their successors could start on different nodes, which no fence
	// of the old node prevents.
	Scatters string
	// Unfenced describes what the pod can write that the fence does not cover.
	Unfenced string
	// NeighbourVeto is the veto of another pod that the fence would hit.
	NeighbourVeto Finding
	// LosesWrites describes acknowledged writes, of any pod of the node, that the fence would lose.
	LosesWrites string
}

// Choose returns the way in which a pod may leave a node, or why it stays.
func Choose(node Node, pod Pod) (Way, Finding) {
	asked := node.Responds && !pod.Stuck

	switch {
	case pod.Objection.Reason != "":
		// This comes first, because it holds even if the machine is off. The pod has opted out, or no successor could take
		// its place on another node.
		return Stay, pod.Objection
	case pod.Scatters != "":
		// Even if the machine is off, the successors could mount the disk on two nodes, which ruins it.
		return Stay, Finding{Reason: SharedDisk, Detail: pod.Scatters, Names: pod.Names}

	case node.Off:
		return MachineOff, Finding{}
	case pod.Loss != "":
		return Stay, Finding{Reason: LeftToKubernetes, Detail: pod.Loss, Names: pod.Names}

	case asked && pod.Unordered != "":
		// In this case and the next, nothing would make the successor wait until the old node has unmounted the volume.
		return Stay, Finding{Reason: UnorderedMounts, Detail: pod.Unordered, Names: pod.Names}
	case asked && pod.Overlaps != "":
		return Stay, Finding{Reason: SharedDisk, Detail: pod.Overlaps, Names: pod.Names}
	case asked:
		return Ask, Finding{}

	case node.Responds && !node.CanFence():
		// From here on, the pod cannot be asked to stop. Without a fence it could go on writing beside its successor.
		return Stay, Finding{Reason: CannotStop}
	case node.Unattached && !node.CanFence():
		return Stay, Finding{Reason: AttachNotRequired}
	case !node.CanFence():
		// A node that does not respond may only have lost the API server, while its pods go on writing. A forced deletion
		// does not stop them, and would start the successor beside them.
		return Stay, Finding{Reason: NoFence}
	case pod.Unfenced != "" && node.Fence != volume.ScopeMachine:
		// A storage fence leaves the pod running, and it could still write to its other volumes.
		return Stay, Finding{Reason: UnsafeVolume, Detail: pod.Unfenced, Names: pod.Names}
	case pod.NeighbourVeto.Reason != "":
		// The fence would also hit a pod that must be left alone, such as one that has opted out. That pod may still work,
		// and would lose its volume or its machine.
		return Stay, pod.NeighbourVeto
	case pod.LosesWrites != "":
		return Stay, Finding{Reason: FenceLosesWrites, Detail: pod.LosesWrites}
	default:
		return BehindFence, Finding{}
	}
}
