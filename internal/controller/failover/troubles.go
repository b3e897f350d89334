package failover

import (
	"cmp"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// The values that the controllers of ha-sidecar exchange, and that its reports word.
type (
	// Troubles has a record for each node that has failed or lost a volume.
	Troubles = move.Troubles
	// Progress is a move whose remedy is not worded yet.
	Progress = move.Progress
	// Check returns what only one fence knows about a forecast.
	Check = move.Check
)

// troublesOf derives the record of each node in a plan.
func (c *Controller) troublesOf(p plan) move.Troubles {
	byNode := map[string]move.Trouble{}
	for _, vol := range p.volumes {
		node := vol.key.Node
		t, known := byNode[node]
		if !known {
			t = c.troubleOf(p, p.nodes[node])
		}

		if step, pending := vol.pendingStep(c.cfg.Mode); pending {
			m := move.Progress{Move: status.Move{Node: node, Step: step}, Why: vol.findings.Primary(), Outlook: vol.outlook}
			m.Pods, m.Volumes = c.affectedBy(vol)
			t.Pending = append(t.Pending, m)
		}
		byNode[node] = t
	}

	for name, n := range p.nodes {
		if _, known := byNode[name]; !known && n.last().order != 0 {
			byNode[name] = c.troubleOf(p, n)
		}
	}
	return move.Troubles{ByNode: byNode, MassFailure: p.massFailure, FailingStorage: p.failingStorage}
}

func (c *Controller) troubleOf(p plan, n *nodePlan) move.Trouble {
	t := move.Trouble{Subject: n.subject, Phase: n.state.Phase(), Fence: n.activeFence()}

	// In observe, no other controller may learn of an order, or it would act on it.
	if c.cfg.Mode != ModeEnforce {
		return t
	}

	t.Machine = n.last().order
	t.Down = n.down
	for _, m := range p.movesOn(n.name) {
		willMove := m.isAllowed() || m.findings.Effect() == move.Delays

		// This keeps the machine off while pods still leave it. A pod that only its finalizers keep has left already.
		if willMove && slices.ContainsFunc(m.pods, func(p *podView) bool { return !move.IsForced(p.pod) }) {
			t.HasPodsToMove = true
		}

		// Other controllers replace pods that such moves depend on, so a move that the limits hold back must not be listed.
		if p.massFailure || !n.state.Failed() || !m.isUnderWay() {
			continue
		}
		for _, leaving := range m.pods {
			if !slices.Contains(t.Leaving, leaving.pod) {
				t.Leaving = append(t.Leaving, leaving.pod)
			}
		}
	}
	return t
}

// isUnderWay reports whether a move waits for nothing but its own fence.
func (m *plannedMove) isUnderWay() bool {
	others := slices.DeleteFunc(slices.Clone(m.findings), func(f move.Finding) bool { return f.Reason == move.InProgress })
	return m.ordersFence || others.Allow()
}

func (vol volumePlan) pendingStep(mode Mode) (step status.Step, pending bool) {
	why := vol.findings.Primary()
	if slices.Contains([]Code{CodeDegraded, CodeSuspect, CodeNotAttached}, Code(why.Reason)) {
		return "", false
	}

	if m := vol.move; m != nil {
		acts := m.isAllowed() || m.ordersFence
		switch {
		case !vol.leads():
			return "", false
		case acts && mode != ModeEnforce:
			return status.Observed, true
		case m.isAllowed():
			return "", false
		}
	}

	if why.Effect() == move.Delays || !why.Until.IsZero() {
		return status.Waiting, true
	}
	return status.Refused, true
}

// affectedBy names the pods and PersistentVolumes of a volume's move, or else the volume and its users.
func (c *Controller) affectedBy(vol volumePlan) (pods, volumes []string) {
	if vol.move == nil {
		for _, pod := range c.caches.podsUsing(vol.key.Handle) {
			if vol.key.Everywhere() || pod.Spec.NodeName == vol.key.Node {
				pods = append(pods, move.PodName(pod))
			}
		}
		return pods, []string{cmp.Or(vol.pv, string(vol.key.Handle))}
	}
	for _, p := range vol.move.pods {
		pods = append(pods, move.PodName(p.pod))
	}
	for _, member := range vol.move.volumes {
		volumes = append(volumes, member.pv.Name)
	}
	return pods, volumes
}

// Troubles returns the records of the last plan. They are read-only. The methods below are views of them.
func (c *Controller) Troubles() move.Troubles { return c.current().troubles }

// HasPodsToMove reports whether pods are about to be moved off a node.
func (c *Controller) HasPodsToMove(node string) bool { return c.Troubles().ByNode[node].HasPodsToMove }

// PowerOffs returns the failed nodes whose machines should be switched off, because that frees a pod.
func (c *Controller) PowerOffs() []string { return c.nodesWithOrder(move.SwitchMachineOff) }

// InMaintenance returns the failed nodes whose power is only read: they are cordoned, may be rebooting, or have read off already.
func (c *Controller) InMaintenance() []string { return c.nodesWithOrder(move.ReadMachine) }

// Reboots returns the failed nodes whose pods have moved after a storage fence, and whose machines may be rebooted.
func (c *Controller) Reboots() []string { return c.nodesWithOrder(move.RebootMachine) }

func (c *Controller) nodesWithOrder(order move.MachineOrder) []string {
	last := c.current()
	byNode := last.troubles.ByNode
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(byNode)), func(node string) bool { return byNode[node].Machine != order })

	// A Lease that has expired since the plan may be part of a mass failure, so no machine is switched before the next plan.
	switches := order != move.ReadMachine && len(nodes) > 0
	if switches && c.cfg.Leases != nil && !sets.New(last.plan.overdue...).HasAll(c.cfg.Leases.Overdue()...) {
		return nil
	}
	return nodes
}
