package move

import (
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The reasons that only an outage has.
const (
	StepHolding   Reason = "Holding"
	StepEvicting  Reason = "Evicting"
	StepFencing   Reason = "Fencing"
	StepDeleting  Reason = "Deleting"
	StepDetaching Reason = "AwaitingDetach"
	StepStarting  Reason = "Starting"
	OnlyObserving Reason = "OnlyObserving"
)

const confirmOff = "kubectl ha-sidecar confirm-off"

// Subject is what the way out of an outage depends on.
type Subject struct {
	Node string
	// Confirmable is true if confirm-off would accept the node, and change something.
	Confirmable             bool
	NodePaused, NodeDeleted bool
	// SharedDisk is true if pods of the node share a disk filesystem that Kubernetes would mount twice.
	SharedDisk bool
	// Blocked is false while the move goes on by itself.
	Blocked bool
}

// AwaitsFence reports whether the proof that the machine is off would end the wait or the refusal.
func (r Reason) AwaitsFence() bool {
	return slices.Contains([]Reason{NoFence, FenceNotTrusted, AttacherMayThaw, AttachNotRequired, UnsafeVolume, StepFencing, "NoPowerFence", "PowerOff", "SidecarFirst", "NoUser", "NotStopped", "DetachPending", "DetachUnconfirmed", "ProofLost"}, r)
}

// endsIfOff reports whether a look at the machine is worth it. Kubernetes empties a tainted node whatever our limits.
func (r Reason) endsIfOff(blocked bool) bool {
	switch r {
	case BreakerOpen, BreakerHalfOpen, WorkloadBackoff, "CordonedNotOff", "PowerOffDelayed":
		return true
	case StormSuspected, RateLimited, LowerOrdinal, HoldLimit, NeighbourOptedOut, OptedOut, "SharedVolume", "Maintenance", "InProgress", "NotDetached", "AttachmentMissing":
		return blocked
	default:
		return blocked && r.AwaitsFence()
	}
}

// WayOut returns the remedy of an outage, and its one command if there is one. No command stops a pod that works.
func (r Reason) WayOut(s Subject) (remedy, command string) {
	switch {
	case s.Confirmable && !s.SharedDisk && r.endsIfOff(s.Blocked):
		return "check that the machine of node " + s.Node + " is off, and only then confirm it", confirmOff + " " + s.Node
	case r == "Maintenance":
		command = "kubectl uncordon " + s.Node
	case r == "Paused" && s.NodePaused:
		command = "kubectl annotate node " + s.Node + " " + volume.AnnotationPaused + "-"
	}
	return NameNode(s.Amend(r.Row().Remedy), s.Node), command
}

// NamesConfirmOff reports whether a remedy has that command.
func NamesConfirmOff(remedy string) bool { return strings.Contains(remedy, confirmOff) }

// Amend replaces confirm-off in a remedy if the command would do harm, or has no Node to taint.
func (s Subject) Amend(remedy string) string {
	var instead string
	switch {
	case s.SharedDisk:
		instead = "scale the workloads that share a disk there to zero before you confirm that, or two nodes may mount it"
	case s.NodeDeleted:
		instead = "delete the VolumeAttachments that name the node"
	default:
		return remedy
	}
	const run = "run " + confirmOff
	return strings.NewReplacer(run+" NODE", instead, run+" "+s.Node, instead, run, instead).Replace(remedy)
}

// NameNode puts a node's name into the commands of a remedy.
func NameNode(remedy, node string) string {
	if node == "" {
		return remedy
	}
	remedy = strings.ReplaceAll(remedy, confirmOff+" NODE", confirmOff+" "+node)
	return strings.ReplaceAll(remedy, "machine-off=NODE", "machine-off="+node)
}
