package plan

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// candidates shortens the search for a destination, which in a mass failure would try each failing node for each pod.
// It omits only nodes that podGroup.misfit would reject. Its lists are sorted.
type candidates struct {
	// ready are the nodes that are Ready.
	ready []string
	// reaching has, for a share that most nodes have lost, the Ready nodes that have not.
	reaching map[volume.Handle][]string
}

func findCandidates(c *clusterView) candidates {
	found := candidates{reaching: map[volume.Handle][]string{}}
	found.ready = slices.DeleteFunc(slices.Clone(c.nodeNames), func(name string) bool { return !c.stateOf(name).Ready() })

	reports := map[volume.Handle]int{}
	for key := range c.verdicts {
		reports[key.Handle]++
	}

	for handle, nodes := range reports {
		if 2*nodes > len(found.ready) {
			found.reaching[handle] = slices.DeleteFunc(slices.Clone(found.ready), func(name string) bool {
				return c.cannotReach(volume.Key{Handle: handle, Node: name})
			})
		}
	}
	return found
}

// of returns the nodes that may be able to run a group.
func (all candidates) of(g podGroup) []string {
	for _, p := range g {
		for _, u := range p.uses {
			if nodes, isLost := all.reaching[u.handle]; isLost && u.Ours {
				return nodes
			}
		}
	}
	return all.ready
}

// cannotReach reports whether a volume is reported to fail on a node now.
func (c *clusterView) cannotReach(key volume.Key) bool {
	return c.isAdverse(key) && !c.failureOf(key).past
}
