package plan

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has the escalation from one fence to the next. A fence stops a failed node from writing. A storage fence
// has the storage cut the node off. The machine fence (the power fence) switches the machine off, so it comes last.
//
// A node that has both kinds is planned twice: once with only the storage fences, and once, as the fallback, with only
// the machine fence. So each kind keeps its own rules, and adding one kind never keeps a pod down that the other would
// have moved. planMove alone combines the two plans. Nothing here acts on the cluster.

// planNode returns the plan of a node. If both kinds of fence apply, it is the plan with the storage fences, and its
// fallback has the machine fence.
func planNode(c *clusterView, name string) *nodePlan {
	state := c.stateOf(name)
	storage := storageFences(c.Fences)
	machine := machineFences(c, name)

	var n *nodePlan
	if len(storage) == 0 || len(machine) == 0 {
		n = newNodePlan(c, name, state, slices.Concat(storage, machine))
	} else {
		n = newNodePlan(c, name, state, storage)
		n.fallback = newNodePlan(c, name, state, machine)
	}

	// The cloud has given the Node its shutdown taint, but the VM may only have hibernated, and would write again when it
	// resumes. It counts as off only for the cloud's own disks, such as EBS, which the cloud takes from it before another
	// node gets them. The pods that write nothing else need no fence, and get a plan of their own (halted.go).
	if state.MayBeHibernated {
		n.asIfOff = newNodePlan(c, name, state.ForPlatformDisks(), storage)
	}
	return n
}

// stages returns all plans of the node. n may be nil.
func (n *nodePlan) stages() []*nodePlan {
	if n == nil {
		return nil
	}
	return slices.DeleteFunc([]*nodePlan{n.asIfOff, n, n.fallback}, func(stage *nodePlan) bool { return stage == nil })
}

func isMachineFence(offer volume.FenceOffer) bool { return offer.Scope == volume.ScopeMachine }

// isOfSidecar reports whether another process, the ha-sidecar beside a driver, sets the fence.
func isOfSidecar(offer volume.FenceOffer) bool { return offer.Sidecar != "" }

// isOwnStorage reports whether the fence is a storage fence that this process sets.
func isOwnStorage(offer volume.FenceOffer) bool { return !isOfSidecar(offer) && !isMachineFence(offer) }

func storageFences(offers []volume.FenceOffer) []volume.FenceOffer {
	return slices.DeleteFunc(slices.Clone(offers), func(offer volume.FenceOffer) bool { return !isOwnStorage(offer) })
}

// machineFences returns the machine fence if there is one, and the node's machine may have to be switched off.
func machineFences(c *clusterView, node string) []volume.FenceOffer {
	if i := slices.IndexFunc(c.Fences, isMachineFence); i >= 0 && maySwitchOff(c.stateOf(node)) {
		return c.Fences[i : i+1]
	}
	return nil
}

// last returns the last stage of the escalation: the fallback if there is one, or else n itself. Only that plan can
// order a machine off.
func (n *nodePlan) last() *nodePlan {
	if n.fallback != nil {
		return n.fallback
	}
	return n
}

// fenceOf returns the fence of a volume, or zero.
func (n *nodePlan) fenceOf(pv *v1.PersistentVolume) volume.FenceOffer {
	for _, offer := range n.fences {
		if offer.Covers == nil || offer.Covers(pv) {
			return offer
		}
	}
	return volume.FenceOffer{}
}

// scopeOf returns the widest scope among the fences of some volumes, or zero if one of them has none.
func (n *nodePlan) scopeOf(pvs []*v1.PersistentVolume) (widest volume.FenceScope) {
	for _, pv := range pvs {
		scope := n.fenceOf(pv).Scope

		// Behind the fences of the other volumes, the pod could still write this one from two nodes.
		if scope == 0 {
			return 0
		}
		widest = max(widest, scope)
	}
	return widest
}

// planMove returns the move that takes a failing volume and its pods off their node.
//
// The machine fence replaces the storage fence if that cannot be used. It is planned in addition, as the move's next
// stage, in these cases:
//   - The storage fence has not answered within its timeout.
//   - The node is cordoned, is rebooting or reads as off. The machine fence then switches nothing, and only asks
//     whether the machine is off. That is harmless, so it need not wait.
//   - The storage fence cannot move all pods of the volume.
//
// Escalating never cancels the storage fence.
func (p *planner) planMove(n *nodePlan, cause failure) *plannedMove {
	switch {
	case n.leavesAsIfOff(p.clusterView, cause):
		return p.planMoveWith(n.asIfOff, cause)
	case n.fallback == nil:
		return p.planMoveWith(n, cause)
	}

	// The fallback quotes storageRefusal in its messages. All moves of the node share that field, so it is reset for each.
	n.fallback.storageRefusal = move.Finding{}

	// The ha-sidecar in the driver's pod sets the storage fence. The fallback waits until that has timed out.
	if hasSidecar(p.clusterView, cause.key.Handle) {
		return p.planMoveWith(n.fallback, cause)
	}

	m := p.planMoveWith(n, cause)

	// The storage fence cannot be used, so the machine fence may take its place.
	if !m.hasBegun() && !m.isOnlyDelayed() {
		if !m.lacksFence() {
			n.fallback.storageRefusal = m.findings.Primary()
		}
		if next := p.planMoveWith(n.fallback, cause); next.takesOverFrom(m.findings) {
			return next
		}
		return m
	}

	m.escalatesAt = escalatesAt(p.situation, m)
	overdue := !m.escalatesAt.IsZero() && !p.now.Before(m.escalatesAt)
	onlyReads := n.isCordoned() || p.Evidence.IsRebooting(n.name) || n.state.ReadsOff
	if overdue || onlyReads || m.leavesPodsBehind() {
		m.next = p.planMoveWith(n.fallback, cause)
	}
	return m
}

// activeFence names the fence that the node's pods wait for, or returns "".
func (n *nodePlan) activeFence() string {
	if last := n.last(); last.order != 0 { // the plan has asked the machine fence to act
		return last.fences[0].Name
	}
	for _, m := range n.moves {
		if m.hasBegun() && slices.ContainsFunc(m.pods, func(p *podView) bool { return p.way == move.BehindFence }) {
			return n.fenceOf(m.volumes[0].pv).Name
		}
	}
	return ""
}

// takesOverFrom reports whether m, a move of the machine fence, replaces a move that the storage fence has refused. It
// does if it can go ahead, now or after a delay, or if there is no storage fence.
func (m *plannedMove) takesOverFrom(refusals move.Findings) bool {
	return m.ordersFence || m.isOnlyDelayed() || slices.ContainsFunc(refusals, lacksFence)
}

// deciding returns the move that decides whether pod leaves: m, or its next stage if the storage fence leaves the pod
// behind.
func (m *plannedMove) deciding(pod *v1.Pod) *plannedMove {
	p := m.node.viewOf(pod)
	if p.stays() && m.next != nil && m.next.takesOverFrom(move.Findings{p.objection}) {
		return m.next
	}
	return m
}

// lacksFence reports whether a finding means that the volume has no storage fence at all. A fence that exists and
// declines the volume can give the same reason, but sets ByFence.
func lacksFence(why move.Finding) bool {
	noFence := why.Reason == move.NoFence || why.Reason == move.AttachNotRequired
	return noFence && !why.ByFence
}

func (m *plannedMove) lacksFence() bool { return slices.ContainsFunc(m.findings, lacksFence) }

func (m *plannedMove) hasBegun() bool {
	return m.isAllowed() || slices.ContainsFunc(m.findings, func(f move.Finding) bool { return f.Reason == move.StepFencing })
}

// isOnlyDelayed reports whether the move will begin at a known time.
func (m *plannedMove) isOnlyDelayed() bool {
	return slices.DeleteFunc(slices.Clone(m.findings), move.Finding.IsDelay).Allow()
}

// leavesPodsBehind reports whether other pods of the node, which do not move, also use a volume of the move.
func (m *plannedMove) leavesPodsBehind() bool {
	return slices.ContainsFunc(m.volumes, func(vol *member) bool { return len(vol.others) > 0 })
}

// escalatesAt returns when the first of a move's storage fences times out (FenceOffer.Patience). It is zero if they
// have not begun, or have all answered.
func escalatesAt(s situation, m *plannedMove) (ends time.Time) {
	for _, vol := range m.volumes {
		fence := m.node.fenceOf(vol.pv)
		began := s.limiter.GrantedAt(m.request)
		if vol.attachment == nil || fence.Patience == 0 {
			continue
		}
		if fence.Acknowledged != nil && fence.Acknowledged(vol.attachment) {
			continue
		}
		if began.IsZero() && volume.Fenced(vol.attachment) {
			began = m.cause.confirmedAt // an earlier leader began it
		}
		if !began.IsZero() {
			ends = move.Earlier(ends, began.Add(fence.Patience))
		}
	}
	return ends
}
