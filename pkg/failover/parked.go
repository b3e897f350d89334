package failover

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// findParked returns the nodes that are not up for a known cause. They are no sign of a mass failure, so the limits
// count them neither as failing nor as working.
func findParked(c *clusterView) sets.Set[string] {
	parked := c.destroyed.Clone()
	for name, node := range c.Nodes {
		switch state := c.stateOf(name); {
		case state.Phase() == nodestate.Up:
		case state.IsStopped(), isOutOfUse(node) && !hasCoveredPods(c, name):
			parked.Insert(name)
		}
	}
	return parked
}

// isOutOfUse reports whether a user has set a node aside, or it has yet to join.
func isOutOfUse(node *v1.Node) bool {
	_, paused := kube.Paused(node)
	return paused || node.Spec.Unschedulable || nodestate.IsJoining(node)
}

// hasCoveredPods reports whether a node has pods that this or another ha-sidecar would move.
func hasCoveredPods(c *clusterView, node string) bool {
	return slices.ContainsFunc(c.podsOn(node), func(p *podView) bool {
		watched := slices.ContainsFunc(p.uses, func(u use) bool { return u.handle != "" })
		movable := move.CheckOwner(p.pod).Reason == "" && !move.IsChosen(checkScope(c, p).Reason)
		return watched && movable
	})
}

// IsParked reports whether a node is off, joining or set aside, so that it does not count as failing.
func (c *Controller) IsParked(node string) bool { return c.current().plan.parked.Has(node) }
