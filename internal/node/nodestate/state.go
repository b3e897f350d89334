// Package nodestate decides whether a node has failed, and whether its machine is off. No other package between a
// failure and a move reads the Ready condition, a node's Lease, or the taints of a machine that is off.
//
// A node is Up while Leases sees its Lease change. Once a renewal is late, the kubelet's port is probed. When the Lease
// has expired, the node is Overdue, and counts against the limits. Leases.Confirm then reads the Node and its Lease from
// the API server, and marks the node as Failed. Only a taint or the Node's deletion can show that it is Off.
package nodestate

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
)

// Heartbeat is what a node's Lease shows.
type Heartbeat int

const (
	// LeaseRenewed: nothing shows that the Lease has expired.
	LeaseRenewed Heartbeat = iota
	// LeaseExpired: the Lease has expired, which may be the API server's fault.
	LeaseExpired
	// FailureConfirmed: live reads have confirmed that the node is down.
	FailureConfirmed
)

// condition is what the Node's Ready condition shows.
type condition int

const (
	deleted condition = iota
	unreported
	unknown
	notReady
	ready
)

// State is where a node stands. The zero value is a Node that does not exist.
type State struct {
	Heartbeat Heartbeat
	// Off is the evidence that the machine is off, or "".
	Off string
	// OffTaint is the key of a taint that declares the machine off, whether it is trusted or not.
	OffTaint string
	// MayBeHibernated is true if the platform's taint shows that the machine does not run now, and it may only have hibernated.
	MayBeHibernated bool
	// ReadsOff is true if a tested power device reads the machine as off. The limits then do not apply to the node, but
	// the fence must still verify that it is off.
	ReadsOff bool
	// ShowsLife is true if the Lease is late, and the kubelet answers or its port refuses connections.
	ShowsLife bool
	// RuntimeHangs is true if the kubelet reports that its container runtime has stopped answering.
	RuntimeHangs bool
	// RuntimeFails is true then too, and if the runtime is down or has yet to answer a kubelet that has just started.
	RuntimeFails bool
	BootID       string
	// Since is when the Ready condition last changed, by another machine's clock.
	Since time.Time

	condition condition

	// destroyed is true if the Node is deleted, and its platform has destroyed the machine.
	destroyed bool
}

// Signs is what is known of a node beside its Node. The zero value is a node that renews its Lease.
type Signs struct {
	// Overdue is true if the Lease has expired, and Failed if live reads have confirmed that the node is down.
	Overdue, Failed bool
	// Destroyed is true if the Node is deleted, and its platform has destroyed the machine.
	Destroyed bool
	// ReadsOff and ShowsLife are those of State.
	ReadsOff, ShowsLife bool
}

func (s Signs) heartbeat() Heartbeat {
	switch {
	case s.Failed:
		return FailureConfirmed
	case s.Overdue:
		return LeaseExpired
	}
	return LeaseRenewed
}

// Of derives the state of a node, which is nil if it was deleted. It is pure, so it serves a cached Node and a
// live one alike.
func Of(node *v1.Node, signs Signs, trust Trust) State {
	if signs.Destroyed {
		return State{Heartbeat: signs.heartbeat(), Off: "since its platform has destroyed it", destroyed: true}
	}

	s := State{Heartbeat: signs.heartbeat(), ReadsOff: signs.ReadsOff, ShowsLife: signs.ShowsLife}
	if node != nil {
		s.BootID = node.Status.NodeInfo.BootID
		s.condition, s.Since = conditionOf(node)
		s.OffTaint = s.findOffTaint(node, alsoShutdownTaint)
		s.RuntimeHangs = s.condition == notReady && readyMessageHas(node, hungRuntimeMessage)
		s.RuntimeFails = s.condition == notReady && slices.ContainsFunc(runtimeMessages, func(text string) bool { return readyMessageHas(node, text) })
	}

	s.Off = s.whyOff(node, trust)
	s.MayBeHibernated = s.Off == "" && s.OffTaint == taintShutdown && trust.isAuto()
	return s
}

// Reported is the state that the Node alone shows, for a reader that knows no Leases and does not rely on Off.
func Reported(node *v1.Node) State { return ReportedWith(node, Signs{}) }

// ReportedWith is Reported for a reader that knows the Leases.
func ReportedWith(node *v1.Node, signs Signs) State { return Of(node, signs, trustNothing) }

func conditionOf(node *v1.Node) (condition, time.Time) {
	for i := range node.Status.Conditions {
		c := &node.Status.Conditions[i]
		if c.Type != v1.NodeReady {
			continue
		}

		switch c.Status {
		case v1.ConditionTrue:
			return ready, c.LastTransitionTime.Time
		case v1.ConditionUnknown:
			return unknown, c.LastTransitionTime.Time
		default:
			return notReady, c.LastTransitionTime.Time
		}
	}
	return unreported, time.Time{}
}

// hungRuntimeMessage is part of the Ready condition's message once the runtime has not answered for three minutes. A
// kubelet that has only just started words it differently.
const hungRuntimeMessage = "pleg was last seen active"

// runtimeMessages are all that a kubelet says of a runtime that does not answer. It then cannot stop any container.
var runtimeMessages = []string{hungRuntimeMessage, "pleg has yet to be successful", "container runtime is down"}

// MayRun reports whether the node's machine may run, or resume, as far as its taints show.
func (s State) MayRun() bool { return s.OffTaint == "" || s.OffTaint == taintShutdown }

// readyMessageHas reports whether the message of a node's Ready condition has a text.
func readyMessageHas(node *v1.Node, text string) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c v1.NodeCondition) bool {
		return c.Type == v1.NodeReady && strings.Contains(c.Message, text)
	})
}

// Responds reports whether the kubelet can be asked to stop a pod, so that an eviction can move it. A kubelet's last
// report before a shutdown is Ready=False, so a taint that declares the machine off overrides it.
func (s State) Responds() bool {
	if s.Failed() || s.OffTaint != "" {
		return false
	}
	return s.condition == ready || s.condition == notReady
}

// Ready reports whether the node can also start a pod, which decides destinations and limits.
func (s State) Ready() bool { return s.condition == ready && !s.Failed() }

// Unknown reports whether kube-controller-manager has stopped hearing from the kubelet.
func (s State) Unknown() bool { return s.condition == unknown }

// Failed reports whether the node is confirmed to be down, which its Ready condition may not show yet. That lasts
// into the phase Off.
func (s State) Failed() bool { return s.Heartbeat == FailureConfirmed }

// Deleted reports whether there is no Node.
func (s State) Deleted() bool { return s.condition == deleted }
