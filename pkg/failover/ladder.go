package failover

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A node that has both kinds of fence is planned twice: with the storage fences alone, and as a fallback with the
// machine fence alone. So each kind keeps its own rules, and adding one loses no rescue of the other. planMove
// alone joins the two, for the plan and for a forecast.

// planNode returns the first plan of a node, with its fallback.
func planNode(c *clusterView, name string) *nodePlan {
	storage, machine := storageFences(c.Fences), machineFences(c, name)
	if len(storage) == 0 || len(machine) == 0 {
		return newNodePlan(c, name, append(storage, machine...))
	}
	n := newNodePlan(c, name, storage)
	n.fallback = newNodePlan(c, name, machine)
	return n
}

func endsBoot(offer volume.FenceOffer) bool     { return offer.Scope == volume.ScopeMachine }
func isOfSidecar(offer volume.FenceOffer) bool  { return offer.Sidecar != "" }
func isOwnStorage(offer volume.FenceOffer) bool { return !isOfSidecar(offer) && !endsBoot(offer) }

func storageFences(offers []volume.FenceOffer) []volume.FenceOffer {
	return slices.DeleteFunc(slices.Clone(offers), func(offer volume.FenceOffer) bool { return !isOwnStorage(offer) })
}

// machineFences returns the machine fence if there is one, and the node's machine may have to be switched off.
func machineFences(c *clusterView, node string) []volume.FenceOffer {
	if i := slices.IndexFunc(c.Fences, endsBoot); i >= 0 && maySwitchOff(c.stateOf(node)) {
		return c.Fences[i : i+1]
	}
	return nil
}

// last returns the fallback, or else the plan itself. Only that one can order a machine off.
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
		if scope == 0 {
			return 0
		}
		widest = max(widest, scope)
	}
	return widest
}

// planMove returns the move that takes a failing volume off its node. The machine's turn comes when the storage
// fence cannot be used, leaves a pod behind, or has not answered within its patience. It cancels nothing.
func (p *planner) planMove(n *nodePlan, cause failure) *plannedMove {
	switch {
	case n.fallback == nil:
		return p.planMoveWith(n, cause)
	case hasSidecar(p.clusterView, cause.key.Handle):
		return p.planMoveWith(n.fallback, cause)
	}
	n.fallback.storageRefusal = move.Finding{}
	m := p.planMoveWith(n, cause)
	if !m.hasBegun() && !m.isOnlyDelayed() {
		if !m.lacksFence() {
			n.fallback.storageRefusal = m.findings.Primary()
		}
		if next := p.planMoveWith(n.fallback, cause); next.takesOverFrom(m.findings) {
			return next
		}
		return m
	}
	m.turnEnds = turnEnds(p.situation, m)
	overdue := !m.turnEnds.IsZero() && !p.now.Before(m.turnEnds)
	onlyReads := n.isCordoned() || p.Evidence.IsRebooting(n.name) || n.state.ReadsOff
	if overdue || onlyReads || m.leavesPodsBehind() {
		m.next = p.planMoveWith(n.fallback, cause)
	}
	return m
}

// fenceInTurn names the fence that the node's pods wait for, or returns "".
func (n *nodePlan) fenceInTurn() string {
	if last := n.last(); last.order != 0 {
		return last.fences[0].Name
	}
	for _, m := range n.moves {
		if m.hasBegun() && slices.ContainsFunc(m.pods, func(p *podView) bool { return p.way == move.BehindFence }) {
			return n.fenceOf(m.volumes[0].pv).Name
		}
	}
	return ""
}

// takesOverFrom reports whether a move of the machine fence decides about the pods that the storage fence refuses.
func (m *plannedMove) takesOverFrom(refusals move.Findings) bool {
	return m.ordersFence || m.isOnlyDelayed() || slices.ContainsFunc(refusals, lacksFence)
}

// deciding returns the move that decides about a pod which uses the failing volume of m.
func (m *plannedMove) deciding(pod *v1.Pod) *plannedMove {
	p := m.node.viewOf(pod)
	if p.stays() && m.next != nil && m.next.takesOverFrom(move.Findings{{Reason: p.objection.Reason, Detail: p.objection.Detail}}) {
		return m.next
	}
	return m
}

// lacksFence reports whether no storage fence was meant for a move, so that the machine fence explains more.
func lacksFence(why move.Finding) bool {
	noFence := why.Reason == move.NoFence || why.Reason == move.AttachNotRequired
	return noFence && !why.ByFence
}

func (m *plannedMove) lacksFence() bool { return slices.ContainsFunc(m.findings, lacksFence) }

func (m *plannedMove) hasBegun() bool {
	return m.isAllowed() || slices.ContainsFunc(m.findings, func(f move.Finding) bool { return f.Reason == move.InProgress })
}

// isOnlyDelayed reports whether the move will begin at a known time.
func (m *plannedMove) isOnlyDelayed() bool {
	return slices.DeleteFunc(slices.Clone(m.findings), move.Finding.IsDelay).Allow()
}

func (m *plannedMove) leavesPodsBehind() bool {
	return slices.ContainsFunc(m.volumes, func(vol *member) bool { return len(vol.others) > 0 })
}

// turnEnds is when the patience of a move's storage fences runs out. It is zero if they have not begun, or have
// all answered.
func turnEnds(s situation, m *plannedMove) (ends time.Time) {
	for _, vol := range m.volumes {
		fence, began := m.node.fenceOf(vol.pv), s.budget.GrantedAt(m.request)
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
