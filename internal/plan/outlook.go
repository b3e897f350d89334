package plan

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// addNextObstacles finds what lies behind the first obstacle of each move that has not begun. Only status reads the results.
func addNextObstacles(s situation, volumes []volumePlan) {
	for i, vol := range volumes {
		if vol.move != nil && vol.leads() && !vol.move.isAllowed() {
			volumes[i].nextObstacle = nextObstacleOf(s, vol.move)
		}
	}
}

func nextObstacleOf(s situation, m *plannedMove) move.Finding {
	switch {
	case fitsOnlyFailedNode(s, m):
		return move.Finding{Reason: move.NowhereToGo}
	case isLiftedByUser(m.findings.Primary()):
		return obstacleAfterPause(s, m)
	}
	return move.Finding{}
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
		steps = []step{ask((*budget.Budget).CheckMassFailure), checkMachines, checkVeto}
	}

	resumed := *m
	p := planner{situation: s, skipsDelays: true}
	resumed.findings = slices.DeleteFunc(slices.Clone(m.findings), func(f move.Finding) bool { return isLiftedByUser(f) || f.IsDelay() })

	if p.passes(&resumed, steps...) {
		return move.Finding{}
	}
	if byPower := m.node.last().latest[m.id()]; m.node.fallback != nil && byPower != nil {
		return obstacleAfterPause(s, byPower)
	}
	return resumed.findings.Primary()
}
