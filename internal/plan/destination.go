package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// overdueWait bounds the wait for Kubernetes to notice other nodes that have failed. It needs 50 s from
// a node's last heartbeat, of which at least 20 have passed when a failure is confirmed.
const overdueWait = 45 * time.Second

// assignDestinations finds another node for the pods of a closure, and marks those that fit none to stay. No other node
// is needed if a new mount on the same node helps. The pods of a node that responds must all fit together, on top of
// the reserved moves, to which it adds theirs. The pods of a failed node are already down, so each is checked on
// its own.
func assignDestinations(s situation, cl *closure, reserved *placement.Moves) {
	if !slices.ContainsFunc(cl.pods, func(p *podView) bool { return !p.placed && !p.isOwned() }) || remountHelps(s.clusterView, cl) {
		return
	}

	place := func(g podGroup) bool {
		to := g.findDestination(s.clusterView, nil, reserved)
		for _, p := range g {
			p.placed = true
			if to != "" && cl.node.state.Responds() {
				s.Cluster.AddMove(reserved, p.pod, to)
			}
		}
		return to != ""
	}

	// A pod may depend on another pod of the closure (podAffinity), so retry while there is progress.
	waiting := groupsToPlace(s.clusterView, cl)
	for left := -1; left != len(waiting); {
		left = len(waiting)
		waiting = slices.DeleteFunc(waiting, place)
	}

	for _, g := range waiting {
		why, heldNode := g.explainNowhere(s, cl.node, reserved)
		isTied := slices.ContainsFunc(g, func(p *podView) bool { return cl.node.findTiedPod(s.clusterView, p) != nil })
		lacksCapacity := heldNode == "" && !isTied && g.leavesForNewNode(s.clusterView, cl.node)

		// A trial must show that the pod runs elsewhere, which it cannot on a node that does not exist yet.
		if lacksCapacity && s.limiter.IsClosedFor(cl.asRequest()) {
			for _, p := range g {
				p.needsNewNode = true
			}
			continue
		}

		if lacksCapacity { // whatever has taken the other nodes may take a new one too
			why.Detail += ". While too many nodes fail, no pod leaves for a node that does not exist yet"
		}

		// A pod that fits nowhere stays: it works again if its node or its path returns.
		for _, p := range g {
			p.way = move.Stay
			p.objection = why
			p.stayTogether()
		}
		g[0].heldNode = heldNode
		clear(cl.node.closures)
	}
}

// leavesForNewNode reports whether the pods of a failed node lack only capacity, and gain by leaving. An autoscaler adds a
// node only for a pod that is Pending. A pod that Kubernetes has evicted does not come back with its node.
func (g podGroup) leavesForNewNode(c *clusterView, n *nodePlan) bool {
	evicted := !slices.ContainsFunc(g, func(p *podView) bool { return p.pod.DeletionTimestamp == nil })
	if n.state.Responds() || n.state.Deleted() {
		return false
	}
	autoscaled := catalog.GroupOf(n.object).Name != ""
	return (autoscaled || evicted) && g.filters(c, nil).FitsNewNode(n.name)
}

// remountHelps reports whether mounting the closure's volumes again on the same node would fix them.
func remountHelps(c *clusterView, cl *closure) bool {
	return cl.node.state.Ready() && !slices.ContainsFunc(cl.volumes, func(vol *member) bool {
		f := c.failureOf(vol.key)
		mended := f.remount && len(vol.others) == 0 // a pod that stays keeps the broken mount staged
		return f.reported && !mended
	})
}

// groupsToPlace splits the pods of a closure that need a destination into those that need the same one.
func groupsToPlace(c *clusterView, cl *closure) (groups []podGroup) {
	exclusive := func(u use) []*v1.PersistentVolume {
		if volume.Exclusive(u.PV) {
			return []*v1.PersistentVolume{u.PV}
		}
		return nil
	}
	done := sets.New[*podView]()
	for _, p := range cl.pods {
		if done.Has(p) || p.isOwned() || p.needsNewNode || !p.way.NeedsDestination() {
			continue
		}

		g := podGroup{p}
		var roots []*v1.PersistentVolume
		for _, u := range p.ownUses() {
			roots = append(roots, exclusive(u)...)
		}
		if len(roots) > 0 {
			g = slices.DeleteFunc(reach(c, cl.node, roots, (*podView).leaves, exclusive).pods, (*podView).isOwned)
		}
		done.Insert(g...)
		groups = append(groups, g)
	}
	return groups
}

// noteUnchecked notes the scheduling constraints of the closure's pods that placement does not know.
func noteUnchecked(_ situation, m *plannedMove) (findings move.Findings) {
	for _, p := range m.pods {
		if unchecked := placement.Unchecked(p.pod); len(unchecked) > 0 && p.way.NeedsDestination() {
			findings = findings.With(becauseOf(p.pod, move.DestinationUnchecked, fmt.Sprintf("not checked for pod %s: %s", move.PodName(p.pod), strings.Join(unchecked, "; "))))
		}
	}
	return findings
}

// checkOverdueNodes delays a new move while the scheduler could choose a node that has failed too, but that
// Kubernetes has not tainted yet.
func checkOverdueNodes(s situation, m *plannedMove) move.Findings {
	overdue := slices.DeleteFunc(slices.Clone(s.Overdue), func(name string) bool {
		return name == m.node.name || isAboutToBeHeld(s, name)
	})
	if len(overdue) == 0 || s.limiter.IsGranted(m.request) {
		return nil
	}

	var until time.Time
	for _, f := range s.failuresOf(m.closure) {
		until = move.Earlier(until, f.confirmedAt.Add(overdueWait))
	}
	if !s.now.Before(until) {
		return nil
	}

	for _, p := range m.pods {
		filters := podGroup{p}.filters(s.clusterView, nil)
		if i := slices.IndexFunc(overdue, func(name string) bool { return filters.Misfit(name) == "" }); i >= 0 {
			return move.Findings{{
				Reason: move.NoFreeNode, Until: until, Remedy: "if this lasts, cordon that node",
				Detail: fmt.Sprintf("pod %s could be scheduled to node %s, which no longer renews its Lease; the move begins when Kubernetes has noticed that, or at %s",
					move.PodName(p.pod), overdue[i], text.Time(until)),
				Names: move.NamespacesOf(p.pod),
			}}
		}
	}
	return nil
}

// isAboutToBeHeld reports whether a node is silent, or has failed under pods that move. Nodes that fail together
// would otherwise wait for one another.
func isAboutToBeHeld(s situation, node string) bool {
	if object := s.Nodes[node]; object != nil && s.isSilentAndOverdue(node) {
		_, paused := kube.Paused(object)
		return !paused
	}
	return s.stateOf(node).Failed() && hasCoveredPods(s.clusterView, node)
}
