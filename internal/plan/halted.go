package plan

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// A machine with its platform's shutdown taint may only have hibernated, and would write again when it resumes. It counts
// as off only for the pods that write nothing but the platform's own disks. So such a node has one more plan, in which
// it is off, and that plan decides the moves of those pods.

// leavesAsIfOff reports whether the plan in which a halted node is off decides the move of a failing volume.
func (n *nodePlan) leavesAsIfOff(c *clusterView, cause failure) bool {
	if n.asIfOff == nil || hasSidecar(c, cause.key.Handle) {
		return false
	}

	cl := closureOf(c, n.asIfOff, cause.key.Handle)
	isOtherVolume := func(vol *member) bool { return !move.IsPlatformDisk(vol.pv, n.object) }
	writesMore := func(p *podView) bool { return !writesOnlyPlatformDisks(c, p) }
	return !slices.ContainsFunc(cl.volumes, isOtherVolume) && !slices.ContainsFunc(cl.pods, writesMore)
}

// stateForLimits is the state of a node, in which a halted machine is off if none of its pods needs a fence.
func (c *clusterView) stateForLimits(node string) nodestate.State {
	state := c.stateOf(node)
	needsFence := func(p *podView) bool { return isCovered(c, p) && !writesOnlyPlatformDisks(c, p) }
	if state.MayBeHibernated && !slices.ContainsFunc(c.podsOn(node), needsFence) {
		return state.ForPlatformDisks()
	}
	return state
}

func writesOnlyPlatformDisks(c *clusterView, p *podView) bool {
	return move.WritesOnlyPlatformDisks(p.pod, p.claims(c), c.Nodes[p.pod.Spec.NodeName])
}
