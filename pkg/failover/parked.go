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
	var emptied []string
	for name, node := range c.Nodes {
		switch state := c.stateOf(name); {
		case state.Phase() == nodestate.Up:
		case state.IsStopped(), isOutOfUse(node) && !hasCoveredPods(c, name):
			parked.Insert(name)
		case isFencedAndEmpty(c, name):
			emptied = append(emptied, name)
		}
	}
	if len(emptied) > 0 && c.Policy.limits().MayPark(countUnparked(c, parked), len(emptied)) {
		parked.Insert(emptied...)
	}
	return parked
}

// isFencedAndEmpty reports whether the pods of a node that does not respond have left it behind a storage fence.
func isFencedAndEmpty(c *clusterView, node string) bool {
	fenced := len(c.holds[node].Fenced()) > 0
	return fenced && !c.stateOf(node).Responds() && !hasCoveredPods(c, node)
}

// countUnparked counts the nodes with the driver that are meant to work.
func countUnparked(c *clusterView, parked sets.Set[string]) (nodes int) {
	for name := range c.Nodes {
		if kube.RunsDriver(c.CSINodes[name], c.drivers.Has) && !parked.Has(name) {
			nodes++
		}
	}
	return nodes
}

// isOutOfUse reports whether a user has set a node aside, or it has yet to join.
func isOutOfUse(node *v1.Node) bool {
	_, paused := kube.Paused(node)
	return paused || node.Spec.Unschedulable || nodestate.IsJoining(node)
}

// hasCoveredPods reports whether a node has pods that this or another ha-sidecar would move.
func hasCoveredPods(c *clusterView, node string) bool {
	return slices.ContainsFunc(c.podsOn(node), func(p *podView) bool { return isCovered(c, p) })
}

func isCovered(c *clusterView, p *podView) bool {
	watched := slices.ContainsFunc(p.uses, func(u use) bool { return u.handle != "" })
	movable := move.CheckOwner(p.pod).Reason == "" && !move.IsChosen(checkScope(c, p).Reason)
	return watched && movable && !move.IsForced(p.pod)
}

// IsParked reports whether a node is off, joining, set aside, or fenced and empty, so that it does not count as failing.
func (c *Controller) IsParked(node string) bool { return c.current().plan.parked.Has(node) }
