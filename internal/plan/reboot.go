package plan

import (
	"maps"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// planReboots asks the machine fence to reboot the nodes that still fail after the storage has cut them off and their
// pods have moved. Only a new boot ends their holds.
func (p *planner) planReboots() {
	for _, name := range slices.Sorted(maps.Keys(p.holds)) {
		if !isFencedAndEmpty(p.clusterView, name) {
			continue
		}
		if n := p.node(name).last(); n.needsMachineOff() && n.order == 0 && p.mayReboot(n) {
			n.order = RebootMachine
		}
	}
}

// isFencedAndEmpty reports whether the storage has cut off a node that does not respond, and its pods have moved.
func isFencedAndEmpty(c *clusterView, node string) bool {
	fenced := len(c.holds[node].Fenced()) > 0
	return fenced && !c.stateOf(node).Responds() && !hasCoveredPods(c, node)
}

// mayReboot applies the vetoes and limits of a power-off. It frees no pod, so any pod with a claim spares the machine.
func (p *planner) mayReboot(n *nodePlan) bool {
	s := p.situation
	_, paused := kube.Paused(n.object)
	hasData := slices.ContainsFunc(n.pods, func(pod *podView) bool { return len(pod.uses) > 0 && !move.IsForced(pod.pod) })

	// Only a new boot is gained, so nothing may be put at risk for it.
	if paused || hasData || n.isCordoned() || !s.limiter.IsClosed() {
		return false
	}

	m := &plannedMove{closure: &closure{node: n}, request: budget.Request{Node: n.name}}
	findings := slices.Concat(checkMachines(s, m), checkVeto(s, m), p.checkSeries(s, m), s.limiter.CheckHoldOff(m.request))
	for _, held := range s.holds[n.name].Fenced() {
		if driver := s.CSIDrivers[s.drivers.DriverOf(held.Handle)]; driver != nil {
			findings = findings.With(checkPause("CSIDriver", driver))
		}
	}
	return findings.Allow()
}
