package move

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The reasons that only an outage has.
const (
	StepHolding     Reason = "Holding"
	StepEvicting    Reason = "Evicting"
	StepFencing     Reason = "Fencing"
	StepDeleting    Reason = "Deleting"
	StepDetaching   Reason = "AwaitingDetach"
	StepStarting    Reason = "Starting"
	OnlyObserving   Reason = "OnlyObserving"
	NoAnswer        Reason = "NoAnswer"
	NoSuccessor     Reason = "NoSuccessor"
	Unscheduled     Reason = "Unscheduled"
	AwaitingNode    Reason = "AwaitingNode"
	AwaitingAttach  Reason = "AwaitingAttach"
	AwaitingKubelet Reason = "AwaitingKubelet"
	CannotStart     Reason = "CannotStart"
	NodeFlaps       Reason = "NodeFlaps"
)

// ConfirmOff is the command that declares a machine off.
const ConfirmOff = "kubectl ha-sidecar confirm-off"

// Subject is what a remedy depends on. The zero value stands for any node.
type Subject struct {
	Node string
	// Confirmable is true if confirm-off would accept the node, and change something.
	Confirmable             bool
	NodePaused, NodeDeleted bool
	// SharedDisk is true if pods of the node share a disk filesystem that Kubernetes would mount twice.
	SharedDisk bool
	// Sidecar is true if ha-sidecar runs beside a driver.
	Sidecar bool
}

// Reword returns a remedy with the settings that this kind of installation has.
func (s Subject) Reword(remedy string) string {
	if s.Sidecar {
		return besideDriver.Replace(remedy)
	}
	return remedy
}

// AwaitsFence reports whether the proof that the machine is off would end the wait or the refusal.
func (r Reason) AwaitsFence() bool {
	return slices.Contains([]Reason{NoFence, FenceNotTrusted, AttacherMayThaw, AttachNotRequired, UnsafeVolume, StepFencing, NoPowerFence, PowerOff, SidecarFirst, NoUser, NotStopped, DetachPending, DetachUnconfirmed, ProofLost}, r)
}

// endsIfOff reports whether a look at the machine is worth it. Kubernetes empties a tainted node whatever our limits.
func (r Reason) endsIfOff() bool {
	return r.AwaitsFence() || slices.Contains([]Reason{
		BreakerOpen, BreakerHalfOpen, WorkloadBackoff, CordonedNotOff, PowerOffDelayed, StormSuspected, RateLimited, HoldLimit,
		NeighbourOptedOut, OptedOut, SharedVolume, Maintenance, InProgress, NotDetached, AttachmentMissing, NoAnswer,
	}, r)
}

// WayOut returns the remedy of a blocked outage, and its one command if there is one. No command stops a pod that works.
func (f Finding) WayOut(s Subject) (remedy, command string) {
	switch r := f.Reason; {
	case s.Confirmable && !s.SharedDisk && r.endsIfOff():
		return "check that the machine of node " + s.Node + " is off, and only then confirm it", ConfirmOff + " " + s.Node
	case r == Maintenance:
		command = "kubectl uncordon " + s.Node
	case r == Paused && s.NodePaused:
		command = "kubectl annotate node " + s.Node + " " + volume.AnnotationPaused + "-"
	}
	return f.RemedyFor(s), command
}

// A node that responds has pods that work, so it is drained first.
const (
	ifSilent   = "if the node does not respond,"
	drainFirst = "or drain the node first, so that its other pods leave in order; then"
)

// leadsToOff has the reasons whose last resort is to declare the machine off, with the words that lead to that step.
var leadsToOff = map[Reason]string{
	AttachNotRequired: "or", NoFence: "or", PowerOff: "or", CordonedNotOff: "or",
	FenceNotTrusted: "or, " + ifSilent, UnsafeVolume: "or, " + ifSilent,
	BreakerOpen: ifSilent, BreakerHalfOpen: ifSilent, DetachPending: ifSilent, DetachUnconfirmed: ifSilent,
	AttacherMayThaw: "to move the pod now,", NoPowerFence: "to move the pod now,",
	CannotStop: drainFirst, NotStopped: drainFirst,
	ProofLost: "otherwise",
}

// MayDeclareOff reports whether the reason's remedy depends on its Subject.
func (r Reason) MayDeclareOff() bool { return leadsToOff[r] != "" }

// Remedy returns all that a user can do about the reason on a node.
func (r Reason) Remedy(s Subject) string {
	if !r.MayDeclareOff() {
		return r.Row().Remedy
	}
	return Join("; ", s.Reword(r.Row().Remedy), leadsToOff[r]+" make sure that the machine is off, and "+s.DeclareOff())
}

// DeclareOff words the step that frees the pods of a machine that is off. It is confirm-off, unless that would do harm
// or has no Node to taint.
func (s Subject) DeclareOff() string {
	switch {
	case s.SharedDisk:
		return "scale the workloads that share a disk there to zero before you confirm that, or two nodes may mount it"
	case s.NodeDeleted:
		return "delete the VolumeAttachments that name the node"
	}
	return "run " + ConfirmOff + " " + cmp.Or(s.Node, "NODE")
}
