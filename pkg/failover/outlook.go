package failover

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// addOutlooks finds what lies behind the first obstacle of each move that has not begun. Only status reads the results.
func addOutlooks(s situation, volumes []volumePlan) {
	hasTrial := slices.ContainsFunc(volumes, volumePlan.mayEndMassFailure)
	for i, vol := range volumes {
		if vol.move != nil && vol.leads() && !vol.move.isAllowed() {
			volumes[i].outlook = outlookOf(s, vol.move, hasTrial)
		}
	}
}

func outlookOf(s situation, m *plannedMove, hasTrial bool) move.Outlook {
	why := m.findings.Primary().Reason
	var o move.Outlook
	switch {
	case fitsOnlyFailedNode(s, m):
		o.NextObstacle = move.Finding{Reason: move.Reason(CodeNowhereToGo)}
	case isLiftedByUser(m.findings.Primary()):
		o.NextObstacle = obstacleAfterPause(s, m)
	case why == move.HoldLimit:
		o.EndsByItself = hasExpiringHold(s)
	case why == move.NoPowerFence && m.node.fences[0].Obstacles[m.node.name] == budget.AwaitsReturns:
		o.EndsByItself = true
	case why == move.NoPowerFence, why == move.BreakerOpen:
		o.EndsByItself = hasTrial && m.node.needsMachineOff() && !s.limiter.CheckMassFailure(m.request).Allow()
	}
	return o
}

// fitsOnlyFailedNode reports whether the pods of a move would stay Pending after it, with no autoscaler to help.
func fitsOnlyFailedNode(s situation, m *plannedMove) bool {
	if n := m.node; n.state.Responds() || n.state.Deleted() || catalog.GroupOf(n.object).Name != "" {
		return false
	}
	g := podGroup(slices.DeleteFunc(slices.Clone(m.pods), (*podView).isOwned))
	return len(g) > 0 && g.findDestination(s.clusterView, nil, nil) == "" && g.findReleasableNode(s) == ""
}

// isLiftedByUser reports whether a finding is about a pause or a cordon.
func isLiftedByUser(f move.Finding) bool {
	return f.Reason == move.Paused || f.Reason == move.Maintenance
}

// obstacleAfterPause returns what would still block a move without its pause and its cordon, or zero.
func obstacleAfterPause(s situation, m *plannedMove) move.Finding {
	steps := limitSteps
	if m.node.needsMachineOff() {
		steps = []step{ask((*budget.Budget).CheckMassFailure), checkObstacle, checkVeto}
	}
	resumed, p := *m, planner{situation: s, skipsDelays: true}
	resumed.findings = slices.DeleteFunc(slices.Clone(m.findings), func(f move.Finding) bool { return isLiftedByUser(f) || f.IsDelay() })
	if p.passes(&resumed, steps...) {
		return move.Finding{}
	}
	if byPower := m.node.last().latest[m.id()]; m.node.fallback != nil && byPower != nil {
		return obstacleAfterPause(s, byPower)
	}
	return resumed.findings.Primary()
}

// hasExpiringHold reports whether a node is held only for failures that have ended, so that a timer will release it.
func hasExpiringHold(s situation) bool {
	stillFails := func(key volume.Key) bool { return s.failureOf(key).isCurrent() }
	return slices.ContainsFunc(s.releasable, func(node string) bool { return !slices.ContainsFunc(heldVolumes(s.clusterView, node), stillFails) })
}

// mayEndMassFailure reports whether a volume is about to move with a storage fence, at least as a trial. The power
// fence makes no trial, so its pods wait for such moves.
func (vol volumePlan) mayEndMassFailure() bool {
	return vol.move != nil && !vol.move.node.needsMachineOff() && vol.findings.Effect() != move.Refuses
}
