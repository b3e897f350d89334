package attach

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// State is what is known of one volume on one node.
type State string

const (
	// Absent: never published, or successfully unpublished.
	Absent State = "Absent"
	// Refused: the driver rejected a publish without effect. The key does not block other nodes, but is
	// unpublished once before the finalizer is removed.
	Refused State = "Refused"
	// Publishing: ControllerPublishVolume is in flight.
	Publishing State = "Publishing"
	// Attached: the last call that ended was a publish, and it succeeded.
	Attached State = "Attached"
	// Uncertain: a call ended with an unknown effect.
	Uncertain State = "Uncertain"
	// Unpublishing: ControllerUnpublishVolume is in flight.
	Unpublishing State = "Unpublishing"
	// Fenced: successfully unpublished under a fence record. The node may still have the volume mounted,
	// so it is published again only after live reads show neither record nor hold.
	Fenced State = "Fenced"
)

// states lists all of them, for metrics and tests.
var states = [...]State{Absent, Refused, Publishing, Attached, Uncertain, Unpublishing, Fenced}

// MayHold reports whether the node may have the volume, so that an exclusive volume must not be published
// elsewhere. That includes Uncertain: a publish that timed out may have succeeded.
func (s State) MayHold() bool {
	return s == Publishing || s == Attached || s == Uncertain || s == Unpublishing
}

func (s State) inFlight() bool { return s == Publishing || s == Unpublishing }

// Ref is one VolumeAttachment of a key.
type Ref struct {
	UID types.UID
	// Deleting is true if the VolumeAttachment has a deletionTimestamp, or is gone.
	Deleting bool
	// Fenced is true if it has a fence record.
	Fenced bool
	// Intent is true if it has our finalizer, or may have it after a write that got no answer.
	Intent bool
	// Durable is true if it was seen with our finalizer.
	Durable bool
	// Committed is true if its status.attached is true.
	Committed bool
	// Doubted is true if it has AnnotationDoubt, which warns of an uncertain call.
	Doubted bool
	// Exclusive is true if its PersistentVolume allows only one node. PersistentVolumes of one volume may differ.
	Exclusive bool
}

// wanted reports whether the VolumeAttachment asks for its volume. One with a fence record does not, because a
// publish would undo the fence.
func (r Ref) wanted() bool { return !r.Deleting && !r.Fenced }

// Other is the same volume on another node.
type Other struct {
	Node      string
	State     State
	Exclusive bool
	// SameNodeID is true if both nodes were published with one ID, as when a machine registers under a new name.
	SameNodeID bool
	// Kept is true if a VolumeAttachment that was seen with our finalizer still wants the volume on that node.
	Kept bool
	// InUse is true if the volume is attached there and a VolumeAttachment reports so. A pod may have mounted it.
	InUse bool
}

// takesOver reports whether the other node still needs the same publication, and will unpublish it later.
func (o Other) takesOver() bool { return o.SameNodeID && o.Kept && o.State.MayHold() }

// View is all that a decision about one key, which is one volume on one node, may depend on.
type View struct {
	State State
	// Refs are the VolumeAttachments of the key, in a stable order.
	Refs []Ref
	// Others are the other nodes of the volume. If no node needs it exclusively, those with the same node ID suffice.
	Others []Other
	// Exclusive is true if a VolumeAttachment needs the volume on this node only.
	Exclusive bool
	// NodeIDChanged is true if the node's ID has changed since the publish.
	NodeIDChanged bool
	// Held is true if the Node's hold names a fenced volume, so that nothing may be published to the node.
	Held bool
	// Late are the calls for the key that may still take effect.
	Late Late
}

// Late lists the kinds of abandoned calls that may still take effect: a previous leader's, and our own
// unanswered ones.
type Late struct{ Publish, Unpublish bool }

// LateCalls infers which calls a previous leader may have had in flight for a VolumeAttachment with our finalizer.
// If it is not attached, the first publish may be running. A leader republishes an attached volume, or unpublishes
// one that is not being deleted, only after AnnotationDoubt (uncertain) or a fence record (fenced) was written.
func LateCalls(attached bool, uncertain Late, fenced, deleting bool) Late {
	return Late{Publish: !attached || uncertain.Publish, Unpublish: uncertain.Unpublish || fenced || deleting}
}

// Kind is the kind of an Action.
type Kind string

const (
	// Nothing: the key is in sync.
	Nothing Kind = "Nothing"
	// Publish: write the intent and publish for the first time.
	Publish Kind = "Publish"
	// Republish: publish again, after live reads.
	Republish Kind = "Republish"
	// Commit: update a VolumeAttachment whose volume is already published.
	Commit Kind = "Commit"
	// Unpublish: unpublish with the node ID of the publish.
	Unpublish Kind = "Unpublish"
	// HandOver: leave the publication to another node with the same ID, without a call.
	HandOver Kind = "HandOver"
	// Release: remove our finalizer from a VolumeAttachment that is being deleted.
	Release Kind = "Release"
	// AwaitCall: a call for the key is in flight.
	AwaitCall Kind = "AwaitCall"
	// AwaitDetach: Action.Node may have the exclusive volume.
	AwaitDetach Kind = "AwaitDetach"
	// AwaitNode: the Node's hold must be lifted first.
	AwaitNode Kind = "AwaitNode"
	// AwaitRecord: a fence record blocks a VolumeAttachment that is not being deleted.
	AwaitRecord Kind = "AwaitRecord"
	// AwaitHoldOff: a late call could undo this one.
	AwaitHoldOff Kind = "AwaitHoldOff"
)

// Detaches reports whether the work belongs in the detach queue.
func (k Kind) Detaches() bool { return k == Unpublish || k == HandOver || k == Release }

// Waits reports whether there is nothing to do but wait for a change.
func (k Kind) Waits() bool {
	switch k {
	case Nothing, AwaitCall, AwaitDetach, AwaitNode, AwaitRecord, AwaitHoldOff:
		return true
	default:
		return false
	}
}

// Action is the answer of Decide.
type Action struct {
	Kind Kind
	// UID identifies the VolumeAttachment. It is empty if the key has none left.
	UID types.UID
	// Node is the other node of AwaitDetach.
	Node string
}

// Decide returns the next step for a key. It is pure, and workers call the driver only on its decision.
func Decide(v View) Action {
	if v.State.inFlight() {
		return Action{Kind: AwaitCall}
	}
	var (
		// wanted ask for the volume. deleted are being deleted, and may still have our finalizer.
		wanted, deleted []Ref
		// keeper is true if one of wanted was seen with our finalizer, and so keeps the volume on the node.
		keeper bool
		// fenced is true if a VolumeAttachment has a fence record and is not being deleted.
		fenced bool
		// blocked is such a fenced VolumeAttachment that is not attached.
		blocked types.UID
		// stripped is one of wanted that is attached, but has lost our finalizer.
		stripped types.UID
	)
	for _, r := range v.Refs {
		switch {
		case r.wanted():
			wanted = append(wanted, r)

			// A finalizer whose write got no answer may not exist. If the volume were left to that VolumeAttachment,
			// the next leader might find no record of the publish.
			durableIntent := r.Intent && r.Durable
			keeper = keeper || durableIntent
			if r.Committed && !r.Intent {
				stripped = r.UID
			}
		case r.Deleting && r.Intent:
			deleted = append(deleted, r)
		case r.Fenced && !r.Deleting:
			fenced = true
			if !r.Committed {
				blocked = r.UID
			}
		}
	}

	// Restore the finalizer of a volume in use first, so that its absence never causes an unpublish.
	if stripped != "" && !keeper && v.State == Attached {
		return Action{Kind: Commit, UID: stripped}
	}

	if len(deleted) > 0 {
		return decideDeleting(v, deleted[0], keeper)
	}
	if len(wanted) > 0 {
		return decideWanted(v, wanted, keeper)
	}
	return decideUnwanted(v, fenced, blocked)
}

// decideUnwanted handles a key whose VolumeAttachments, if any, are all fenced. blocked is one of them that
// is not attached.
func decideUnwanted(v View, fenced bool, blocked types.UID) Action {
	if blocked != "" {
		return Action{Kind: AwaitRecord, UID: blocked}
	}

	// Fence itself unpublishes a fenced VolumeAttachment that is not being deleted.
	if fenced {
		return Action{Kind: Nothing}
	}

	if v.State == Absent || v.State == Fenced {
		return Action{Kind: Nothing}
	}
	return unpublish(v, "")
}

// decideDeleting handles a VolumeAttachment that is being deleted. No call is needed if there is a keeper:
// another VolumeAttachment that was seen with our finalizer and wants the volume on the same node.
func decideDeleting(v View, r Ref, keeper bool) Action {
	// This VolumeAttachment may be the only record of the late publish. If it went now, the next leader would not
	// know that it has to wait for that call.
	if keeper && v.Late.Publish && v.State.MayHold() {
		return Action{Kind: AwaitHoldOff, UID: r.UID}
	}

	if keeper || v.State == Absent || v.State == Fenced {
		return Action{Kind: Release, UID: r.UID}
	}
	return unpublish(v, r.UID)
}

// unpublish returns the next step for a volume that has to leave its node.
func unpublish(v View, uid types.UID) Action {
	// A late publish could take effect after the unpublish, and attach the volume again unnoticed.
	if v.Late.Publish {
		return Action{Kind: AwaitHoldOff, UID: uid}
	}

	// To the driver both Nodes are one machine, so an unpublish would take the volume from the pods of the other.
	if slices.ContainsFunc(v.Others, Other.takesOver) {
		return Action{Kind: HandOver, UID: uid}
	}
	return Action{Kind: Unpublish, UID: uid}
}

// decideWanted handles a key that a VolumeAttachment asks for, and that has no deletion pending.
func decideWanted(v View, wanted []Ref, keeper bool) Action {
	first := wanted[0]
	if v.State == Attached {
		// The volume is published to the node's old ID, which is of no use to a new VolumeAttachment.
		if v.NodeIDChanged && !keeper {
			return unpublish(v, first.UID)
		}
		return decideCommit(v, wanted)
	}

	// A late unpublish could take effect after the publish, and detach the volume under its pod.
	if v.Late.Unpublish {
		return Action{Kind: AwaitHoldOff, UID: first.UID}
	}

	// A publish overwrites the recorded node ID, and the volume could then never be unpublished from the old one.
	if v.NodeIDChanged && v.State == Uncertain {
		return unpublish(v, first.UID)
	}

	// The node may still have a mount from before a fence, which would write again once the volume is back.
	if v.Held {
		return Action{Kind: AwaitNode, UID: first.UID}
	}

	if other, blocked := v.blocker(v.Exclusive); blocked {
		if v.State == Uncertain && v.mayBreakTie(wanted) {
			return unpublish(v, first.UID)
		}
		return Action{Kind: AwaitDetach, UID: first.UID, Node: other}
	}

	if v.State == Absent {
		return Action{Kind: Publish, UID: first.UID}
	}
	return Action{Kind: Republish, UID: first.UID}
}

// mayBreakTie reports whether an uncertain key may be unpublished, so that two uncertain nodes do not wait for each
// other forever. No pod uses a key that was never reported as attached. No other node may use the volume either,
// because some drivers detach from whichever node has it.
func (v View) mayBreakTie(wanted []Ref) bool {
	usedHere := slices.ContainsFunc(wanted, func(r Ref) bool { return r.Committed })
	usedElsewhere := slices.ContainsFunc(v.Others, func(o Other) bool { return o.InUse })
	return !usedHere && !usedElsewhere
}

// decideCommit handles an attached key. Each VolumeAttachment is checked separately, because an
// exclusive one may have to wait where a shared one does not.
func decideCommit(v View, wanted []Ref) Action {
	wait := Action{Kind: Nothing}
	for _, r := range wanted {
		if r.Intent && r.Committed {
			// The uncertain call can no longer take effect, so its annotation is removed.
			if r.Doubted && !v.Late.Publish {
				return Action{Kind: Commit, UID: r.UID}
			}
			continue // this one is in sync
		}

		other, blocked := v.blocker(r.Exclusive)
		switch {
		case !r.Intent && v.Held:
			wait = Action{Kind: AwaitNode, UID: r.UID}
		case blocked:
			// Reporting it as attached would start a pod here while another node may write to the volume.
			wait = Action{Kind: AwaitDetach, UID: r.UID, Node: other}
		default:
			return Action{Kind: Commit, UID: r.UID}
		}
	}
	return wait
}

// blocker finds another node that may have the volume, if either of the two nodes needs it exclusively. A publish
// must wait for that node, or two nodes could write at once.
func (v View) blocker(exclusive bool) (node string, blocked bool) {
	for _, o := range v.Others {
		onlyOne := exclusive || o.Exclusive
		if o.State.MayHold() && onlyOne {
			return o.Node, true
		}
	}
	return "", false
}

// AfterPublish is the state after a publish that began in state before. A refusal clears the node only if it
// could not have had the volume before the call.
func AfterPublish(before State, o volume.Outcome) State {
	refused := o == volume.OutcomeFinal || o == volume.OutcomeRetry
	switch {
	case o == volume.OutcomeOK:
		return Attached
	case !before.MayHold() && refused:
		return Refused
	default:
		return Uncertain
	}
}

// AfterUnpublish is the state after an unpublish that began in state before, under a fence record if fenced. Only
// the driver's OK frees the volume: after any error the node may still write to it. A failure does not make an
// unpublished volume uncertain.
func AfterUnpublish(before State, o volume.Outcome, fenced bool) State {
	switch {
	case o == volume.OutcomeOK && fenced:
		return Fenced
	case o == volume.OutcomeOK:
		return Absent
	case before.MayHold():
		return Uncertain
	default:
		return before
	}
}

// AfterAbsence is the state after two consecutive lists, both requested after the key's last call, lack the node.
// A list never frees a volume for another node, because it may be stale or incomplete. The second argument is ignored.
func AfterAbsence(before State, _ bool) State {
	if before == Attached {
		return Uncertain
	}
	return before
}

// Inherit is the state after finding our finalizer written by another process. If deleting, that process
// may have started an unpublish. committed means that status.attached is true and no unpublish is
// uncertain.
func Inherit(before State, committed, deleting bool) State {
	switch {
	case before == Attached && deleting:
		return Uncertain
	case before.MayHold():
		return before
	case committed && !deleting:
		// If it is being deleted, the previous leader may have detached the volume, whatever the status says.
		return Attached
	default:
		return Uncertain
	}
}
