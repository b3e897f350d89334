package failover

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Breaker returns the state of the circuit breaker in the last decision.
func (c *Controller) Breaker() status.Breaker {
	b := c.Decisions().Brake
	return status.Breaker{State: string(b.State), Failing: b.Failing, Nodes: b.Carriers, Limit: b.Limit, Until: b.Until}
}

// shownAs is the code in ha-sidecar status, where OptedOut must mean that the pod's owner wants it to stay.
func (r Reason) shownAs() move.Reason {
	if r.Code == CodeOptedOut && strings.HasPrefix(r.Message, cutsOffAnother) {
		return move.NeighbourOptedOut
	}
	return move.Reason(r.Code)
}

// PendingMoves returns the failures of the last decision that are not being acted on.
func (c *Controller) PendingMoves() (moves []status.Move) {
	for _, a := range c.Decisions().Answers {
		why := a.Primary()
		m := status.Move{Node: a.Key.Node, Step: status.Refused, Reason: string(why.shownAs()), Message: why.Message}
		switch {
		case !a.Lead && len(a.Closure.Volumes) > 0, slices.Contains([]Code{CodeDegraded, CodeSuspect, CodeNotAttached}, why.Code):
			continue
		case c.cfg.Mode != ModeEnforce && (a.Action == ActionMove || why.Code == CodePowerOff):
			m.Step = status.Observed
		case a.Action == ActionMove:
			continue
		case a.Action == ActionWait, !why.Look.IsZero():
			m.Step = status.Waiting
		}
		for _, pod := range a.Closure.Pods {
			m.Pods = append(m.Pods, pod.Namespace+"/"+pod.Name)
		}
		for _, vol := range a.Closure.Volumes {
			m.Volumes = append(m.Volumes, vol.PV)
		}
		if len(m.Volumes) == 0 {
			m.Volumes = []string{cmp.Or(a.PV, string(a.Key.Handle))}
			for _, pod := range c.caches.podsUsing(a.Key.Handle) {
				if a.Key.Everywhere() || pod.Spec.NodeName == a.Key.Node {
					m.Pods = append(m.Pods, move.PodName(pod))
				}
			}
		}
		moves = append(moves, m)
	}
	return moves
}
