package powerfence

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

func (c *Controller) stateOf(node *v1.Node) nodestate.State {
	return nodestate.ReportedWith(node, nodestate.Signs{Overdue: c.isOverdue(node.Name)})
}

func (c *Controller) isOverdue(node string) bool {
	_, overdue := slices.BinarySearch(c.cfg.Heartbeats.Overdue(), node)
	return overdue
}

func (c *Controller) renewsLease(node string) bool {
	return !c.isOverdue(node) && !c.leases.RenewTime(node).IsZero()
}

// isUp reports whether a node counts as working, for the limits and the control plane's quorum. One with an overdue Lease
// does not: nodes that fail together become Unknown one by one, and the later ones would seem to work meanwhile.
func (c *Controller) isUp(node *v1.Node) bool {
	return c.stateOf(node).Phase() == nodestate.Up && !isBeingFenced(node)
}

// isRunning reports whether a node's power device should read on.
func (c *Controller) isRunning(name string) bool {
	node, err := c.nodes.Get(name)
	return err == nil && c.stateOf(node).Alive() && !isBeingFenced(node)
}

// reportsReady reports whether a Node is Ready. It stands in for isUp where no Leases are watched.
func reportsReady(node *v1.Node) bool { return nodestate.Reported(node).Ready() }

func (c *Controller) isReadOff(node string) bool { return c.cfg.Evidence.Evidence().IsReadOff(node) }
