package move

import (
	"cmp"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ConfirmOff is the command that declares a machine off.
const ConfirmOff = "kubectl ha-sidecar confirm-off"

// Subject has the facts about a node that choose the wording of a remedy. The zero value stands for any node.
type Subject struct {
	Node string
	// Confirmable is true if confirm-off would accept the node, and change something. Only status sets it, so no event
	// advises that command.
	Confirmable bool
	// SilentTogether counts the nodes that stopped responding at about the same time as this one, including itself.
	SilentTogether int
	// Spared is why the machine must not be switched off, or "".
	Spared string
	// FailedPeer is what is wrong with another member of the control plane, if the node is one.
	FailedPeer                                      string
	NodeHeld, NodePaused, NodeCordoned, NodeDeleted bool
	// NodeFenced is true if the node's hold lasts until its old mounts are gone.
	NodeFenced bool
	// OtherCordoned names another node that is cordoned, or that the same status advises to cordon, or is "".
	OtherCordoned string
	// Loss describes the first pod that would lose its work or its data if the machine were declared off, or is "".
	Loss string
	// Veto describes the first veto of the node's pods, and Precaution is that of the veto. Both may be empty.
	Veto, Precaution string
	// VetoNames are the namespaces that Veto names.
	VetoNames Namespaces
	// Undrainable is a pod of the node whose eviction would start a second writer, or is zero.
	Undrainable types.NamespacedName
	// HidesUndrainable is true if the reader may not learn that pod's name.
	HidesUndrainable bool
	// Sidecar is true if ha-sidecar runs beside a driver.
	Sidecar bool
}

// WithVetoes returns the subject for a node whose pods have these vetoes.
func (s Subject) WithVetoes(vetoes []Veto) Subject {
	if len(vetoes) > 0 && s.Precaution == "" {
		s.Veto = vetoes[0].Detail
		s.VetoNames = vetoes[0].Names
		s.Precaution = vetoes[0].Precaution
	}
	return s
}

func (s Subject) describeUndrainable() string {
	if s.HidesUndrainable {
		return "a pod of another namespace"
	}
	return "pod " + s.Undrainable.String()
}

// Reword returns a remedy with the settings that this kind of installation has.
func (s Subject) Reword(remedy string) string {
	if s.Sidecar {
		return besideDriver.Replace(remedy)
	}
	return remedy
}

// whyKeptOn returns why no remedy may advise switching the machine off, or "". By a pause or a cordon, a user has asked
// to leave it alone.
func (s Subject) whyKeptOn() string {
	switch {
	case s.Spared != "":
		return s.Spared
	case s.Veto != "":
		return s.Veto
	case s.NodePaused:
		return "failover is paused for it"
	case s.NodeCordoned:
		return "it is cordoned, which suggests maintenance"
	}
	return ""
}

// WayOut returns the remedy of a pod's outage, and its one command if there is one. No command stops a pod that works.
func (f Finding) WayOut(s Subject, pod *v1.Pod) (remedy, command string) {
	switch row := f.Reason.Row(); {
	case row.EndsIfOff && s.Confirmable && s.whyKeptOn() == "":
		repair := cmp.Or(s.checkNetwork(), "repair node "+s.Node)
		remedy = repair + "; or make sure that the machine of node " + s.Node + " is off, and only then confirm it; a machine that still runs can destroy the data"

		// Such a pod goes on if its machine is back in time, so only its owner can decide.
		if s.Loss != "" {
			return remedy + "; the command for that is " + ConfirmOff + ", but then " + s.Loss, ""
		}
		return remedy, ConfirmOff + " " + s.Node
	case row.Action == Uncordon && s.Spared == "":
		command = "kubectl uncordon " + s.Node
	case row.Action == Resume && s.NodePaused:
		command = "kubectl annotate node " + s.Node + " " + volume.AnnotationPaused + "-"
	case f.KeepsPod, pod.Spec.NodeName != s.Node, IsStopping(pod):
		// The commands below replace the pod.
	case row.Action == DeletePod:
		return f.deleteWayOut(s, pod)
	case row.Action == RestartPod:
		command = f.replaceCommand(pod)
	}
	return f.RemedyFor(s), command
}

// replaceCommand returns the command that gets a pod a successor.
func (f Finding) replaceCommand(pod *v1.Pod) string {
	if f.StopsFirst {
		return fmt.Sprintf(`kubectl patch pod -n %s %s -p '{"spec":{"activeDeadlineSeconds":%d}}'`, pod.Namespace, pod.Name, StopDeadline)
	}
	return "kubectl delete pod -n " + pod.Namespace + " " + pod.Name
}

// deleteWayOut moves a pod by hand. That costs a cordon, unless the node is held.
func (f Finding) deleteWayOut(s Subject, pod *v1.Pod) (remedy, command string) {
	command = f.replaceCommand(pod)

	switch {
	case s.NodeHeld, s.NodeCordoned:
		return f.RemedyFor(s), command
	case s.OtherCordoned != "":
		// If no node can help this pod, each further command would take one more node from the cluster.
		return "check the pod's events, its volume and the storage system; to spare the other nodes, no cordon is offered beside that of node " + s.OtherCordoned, ""
	}
	return f.RemedyFor(s) + "; the cordon keeps its successor off the node, so undo it once the volumes work there", cordon + s.Node + " && " + command
}

const cordon = "kubectl cordon "

// Cordons reports whether a command of WayOut takes a node from the cluster.
func Cordons(command string) bool { return strings.HasPrefix(command, cordon) }

// WayOutWith is WayOut for an outage that has a second obstacle, so that the first one's command would not end it.
func (f Finding) WayOutWith(next Finding, s Subject, pod *v1.Pod) (remedy, command string) {
	s.NodePaused = s.NodePaused || f.Reason == Paused // the pause may be the driver's
	remedy, command = next.WayOut(s, pod)

	// The repair of a dead node ends both obstacles. Another node for its pod ends no pause.
	staysPaused := f.Reason == Paused && !next.Reason.Row().EndsIfOff
	needsBoth := staysPaused || !s.Confirmable
	if needsBoth && command == "" {
		remedy = Join("; also ", remedy, f.RemedyFor(s))
	}
	return remedy, command
}

// RemedyFor returns all that a user can do on a node. It leaves out the steps that Spared or FailedPeer forbid.
func (f Finding) RemedyFor(s Subject) string {
	row := f.Reason.Row()
	remedy := s.Reword(cmp.Or(f.Remedy, row.Remedy))
	if f.StopsFirst {
		remedy = withoutDeletion.Replace(remedy)
	}

	// A drain evicts that pod, and its ReplicaSet would start the successor on another node while the pod still writes.
	if s.Undrainable.Name != "" {
		remedy = withoutDrain(s.describeUndrainable()).Replace(remedy)
	}
	if f.Pod != "" {
		remedy = strings.Replace(remedy, "delete the pod", "delete pod "+f.Pod, 1)
	}

	if row.Action == Reboot && s.FailedPeer != "" {
		remedy = "first repair the control plane, where " + s.FailedPeer + ", and ask status again; until then node " + s.Node + " must keep running, or etcd may lose its quorum"
	}
	if row.Action == AddNode && s.NodeFenced {
		remedy += "; if only node " + s.Node + " fits, end its hold as well: " + Finding{Reason: HeldUntilClean}.RemedyFor(s)
	}

	// After an uncordon, the power fence could switch the machine off.
	if row.Action == Uncordon && s.Spared != "" {
		return "repair node " + s.Node + " without stopping it, and leave it cordoned until then, because " + s.Spared
	}

	if !row.EndsIfOff || row.AwaitsReturn {
		return remedy
	}

	// The outage would end if the machine were off, so the remedy offers that as a second way.
	switch {
	case !s.Confirmable && !s.NodeDeleted:
		return remedy
	case s.whyKeptOn() != "":
		remedy = cmp.Or(f.Remedy, s.checkNetwork(), "repair the node without stopping it")
		return "do not switch off node " + s.Node + ", because " + s.whyKeptOn() + "; " + remedy + "; if its machine is off already, " + s.declareOff()
	}
	return Join("; or ", remedy, "make sure that the machine is off, and "+s.declareOff())
}

// checkNetwork words the repair of nodes that went silent together, or returns "". Their machines probably still run.
func (s Subject) checkNetwork() string {
	if s.SilentTogether < 2 {
		return ""
	}
	return fmt.Sprintf("%d nodes stopped responding together, so first check the network and the power supply of these nodes", s.SilentTogether)
}

// declareOff words the step that frees the pods of a machine that is off. It is confirm-off, unless that would do harm
// or has no Node to taint.
func (s Subject) declareOff() string {
	switch {
	case s.Precaution != "":
		return s.Precaution + " before you confirm that, or data is lost"
	case s.NodeDeleted:
		return "delete the VolumeAttachments that name the node"
	case s.Loss != "":
		return "confirm that with " + ConfirmOff + ", but then " + s.Loss
	}
	return "run " + ConfirmOff + " " + s.Node
}

// EventMessage is Message for a controller, which knows too little of the node to advise confirm-off.
func (f Finding) EventMessage(s Subject) string {
	row := f.Reason.Row()
	// A wait needs no further advice.
	if row.Effect != Refuses {
		return f.Message(s)
	}

	switch {
	case row.Action == DeletePod:
		f.Remedy = f.RemedyFor(s) + "; for the next time, " + row.Prevention
	case row.EndsIfOff && !IsChosen(f.Reason) && !s.NodeDeleted:
		f.Remedy = Join("; ", f.RemedyFor(s), "kubectl ha-sidecar status shows the quickest safe way out")
	}
	return f.Message(s)
}

// AdviseOwnTrial is the way out for a pod that ha-sidecar does not move as a trial.
func AdviseOwnTrial(pod string) string {
	return "if the storage works again and the pod does not, restart pod " + pod + " yourself, and once that one works, the others are moved"
}
