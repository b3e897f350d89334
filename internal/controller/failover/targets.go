package failover

import (
	"reflect"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file hands the plan's orders to hacontroller and the power fence.

// resendAfter is when the name of an unfinished move is sent again, in case the receiver dropped it.
const resendAfter = time.Minute

// namesToSend lists one name for each move that is new, has changed or is still unsent. Every resendAfter it lists them all.
func (c *Controller) namesToSend(before, after plan.Plan, unsent []string, now time.Time) []string {
	type moveKey struct{ node, pv string }
	sent := map[moveKey][]volume.Target{}
	waiting := sets.New(unsent...)
	if now.Sub(c.sentAll) < resendAfter {
		for name, node := range before.Nodes {
			for _, m := range node.Moves {
				if !waiting.Has(m.FailingPV) {
					sent[moveKey{name, m.FailingPV}] = m.Targets()
				}
			}
		}
	}
	if len(sent) == 0 {
		c.sentAll = now
	}

	names := sets.New[string]()
	for name, node := range after.Nodes {
		for _, m := range node.Moves {
			if !reflect.DeepEqual(sent[moveKey{name, m.FailingPV}], m.Targets()) {
				names.Insert(m.FailingPV)
			}
		}
	}
	return sets.List(names)
}

// TargetsOn implements hacontroller.NodeTargeter.
func (c *Controller) TargetsOn(node string) (closures [][]volume.Target) {
	for _, m := range c.Plan().Nodes[node].Moves {
		closures = append(closures, m.Targets())
	}
	return closures
}

// Targets implements hacontroller.Targeter. A volume that fails on several nodes has a closure on each. ok is false if
// the volume should not move, for example after a recovery, a veto or a mass failure.
func (c *Controller) Targets(pv string) (targets []volume.Target, ok bool) {
	p := c.Plan()
	for _, node := range p.NodeNames() {
		for _, m := range p.Nodes[node].Moves {
			if slices.ContainsFunc(m.Volumes, func(vol plan.MovedVolume) bool { return vol.PV == pv }) {
				targets = append(targets, m.Targets()...)
			}
		}
	}
	return targets, len(targets) > 0
}

// Cleared reports whether the node may use the volume again despite its verdict. That is so once a
// trial after a mass failure has moved the volume off this node, or if a pod has no other node to go to.
func (c *Controller) Cleared(handle volume.Handle, node string) bool {
	return c.Plan().Memory.Cleared.Has(volume.Key{Handle: handle, Node: node})
}

// NodesWithOrder returns the nodes for which the power fence has that order now.
func (c *Controller) NodesWithOrder(order plan.MachineOrder) []string {
	p := c.Plan()
	nodes := slices.DeleteFunc(p.NodeNames(), func(node string) bool { return p.Nodes[node].Machine != order })

	// A Lease that has expired since the plan may be part of a mass failure, so no machine is switched before the next plan.
	switches := order != plan.ReadMachine && len(nodes) > 0
	if switches && !sets.New(p.Overdue...).HasAll(c.cfg.Leases.Overdue()...) {
		return nil
	}
	return nodes
}
