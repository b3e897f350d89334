package failover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/failover/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// CodeUnchecked notes that the pod has scheduling constraints that could not be checked.
const CodeUnchecked Code = "DestinationUnchecked"

// reasonsShown bounds how many nodes a NowhereToGo explains.
const reasonsShown = 4

// departure has the destinations that one answer has planned. Later answers count them if that
// answer's action is to move.
type departure struct {
	answer *Answer
	moves  []placement.Move
}

// checkDestinations requires another node for every pod. Pods that share an exclusive volume need the
// same node. The pods of a Ready node must all fit together, on top of earlier moves. The pods of a
// failed node are already down, so each is checked on its own.
func (d *decider) checkDestinations(a *Answer, c *closure) {
	if d.remounts(c) {
		return // The pods may come back.
	}
	if slices.ContainsFunc(a.Reasons, func(r Reason) bool { return r.Code == CodeClaimMissing || r.Code == CodeClaimMismatch }) {
		return // No pod starts anywhere before its claims are in order.
	}
	view := d.view(c.node)
	moves := d.departures()
	var planned []placement.Move
	// A pod may depend on another pod of the closure (podAffinity), so retry while there is progress.
	waiting, progress := groups(c, view), true
	for progress {
		progress = false
		waiting = slices.DeleteFunc(waiting, func(group []*podView) bool {
			to := d.destination(group, view.node, nil, slices.Concat(moves, planned))
			if to == "" {
				return false
			}
			if progress = true; view.ready {
				for _, p := range group {
					planned = append(planned, placement.Move{Pod: p.pod, To: to})
				}
			}
			return true
		})
	}
	for _, group := range waiting {
		d.refuseNowhere(a, group, view, d.excluded(group, view.node, slices.Concat(moves, planned)))
	}
	for _, p := range c.pods {
		if unchecked := placement.Unchecked(p.pod); len(unchecked) > 0 && a.Action == ActionMove {
			a.add(ActionMove, CodeUnchecked, time.Time{}, fmt.Sprintf("not checked for pod %s: %s", podName(p.pod), strings.Join(unchecked, "; ")))
		}
	}
	view.departures = append(view.departures, departure{answer: a, moves: planned})
}

// remounts reports whether mounting the closure's volumes again on the same node would fix them.
func (d *decider) remounts(c *closure) bool {
	return d.ready(c.node) && !slices.ContainsFunc(c.volumes, func(m *member) bool {
		v, ok := d.verdicts[volume.Key{Handle: m.handle, Node: c.node}]
		return ok && v.State == volume.StateInaccessible && !v.Remount
	})
}

// groups splits the pods of a closure into those that need one node.
func groups(c *closure, view *nodeView) [][]*podView {
	exclusive := func(u use) []*v1.PersistentVolume {
		if u.ours && volume.Exclusive(u.pv) {
			return []*v1.PersistentVolume{u.pv}
		}
		return nil
	}
	var groups [][]*podView
	done := map[*podView]bool{}
	for _, p := range c.pods {
		if done[p] {
			continue
		}
		group := []*podView{p}
		var roots []*v1.PersistentVolume
		for _, u := range p.uses {
			roots = append(roots, exclusive(u)...)
		}
		if len(roots) > 0 {
			group = reach(view, roots, exclusive).pods
		}
		for _, member := range group {
			done[member] = true
		}
		groups = append(groups, group)
	}
	return groups
}

// departures lists the moves of earlier answers.
func (d *decider) departures() (moves []placement.Move) {
	var left []string
	for name, view := range d.views { // during trials every node has a view
		if len(view.departures) > 0 {
			left = append(left, name)
		}
	}
	slices.Sort(left)
	for _, name := range left {
		for _, departure := range d.views[name].departures {
			if departure.answer.Action == ActionMove {
				moves = append(moves, departure.moves...)
			}
		}
	}
	return moves
}

// refuseNowhere refuses the move of pods that no other node can run.
func (d *decider) refuseNowhere(a *Answer, group []*podView, view *nodeView, nodes []string) {
	for _, p := range group {
		tied := slices.IndexFunc(view.pods, func(other *podView) bool { return other != p && d.s.Cluster.Tied(p.pod, other.pod) })
		if tied >= 0 {
			a.add(ActionRefuse, CodePodAffinity, time.Time{}, fmt.Sprintf("pod %s requires (podAffinity) to run on the node of pod %s, so it cannot be placed elsewhere; move both by hand, or make the affinity preferred", podName(p.pod), podName(view.pods[tied].pod)))
			return
		}
	}
	names := make([]string, len(group))
	for i, p := range group {
		names[i] = podName(p.pod)
	}
	a.add(ActionRefuse, CodeNowhereToGo, time.Time{}, fmt.Sprintf("no other node can take pod %s: %s", strings.Join(names, " with "), strings.Join(nodes, "; ")))
}

// excluded explains why the other nodes cannot run the group.
func (d *decider) excluded(group []*podView, from *v1.Node, moves []placement.Move) []string {
	var why []string
	filters := d.placementGroup(group, moves)
	others := 0
	for _, name := range d.nodes {
		if name == from.Name {
			continue
		}
		if others++; others <= reasonsShown {
			why = append(why, name+" "+d.misfit(filters, group, d.s.Nodes[name]))
		}
	}
	switch {
	case others == 0:
		return []string{"there is no other node"}
	case others > reasonsShown:
		why = append(why, fmt.Sprintf("and %d more", others-reasonsShown))
	}
	return why
}

// destination returns a node that can run the group and is neither from nor in held, or "".
func (d *decider) destination(group []*podView, from *v1.Node, held map[string]bool, moves []placement.Move) string {
	filters := d.placementGroup(group, moves)
	for _, name := range d.nodes {
		if (from == nil || name != from.Name) && !held[name] && d.misfit(filters, group, d.s.Nodes[name]) == "" {
			return name
		}
	}
	return ""
}

// fits reports whether node could run the group after it leaves from, which is nil for unscheduled
// pods.
func (d *decider) fits(group []*podView, node, from *v1.Node) bool {
	return (from == nil || node.Name != from.Name) && d.misfit(d.placementGroup(group, nil), group, node) == ""
}

// misfit returns why a node cannot run the group, or "". It applies the rules of failover first, then
// the scheduler's.
func (d *decider) misfit(filters *placement.Group, group []*podView, node *v1.Node) string {
	ours := slices.ContainsFunc(group, func(p *podView) bool {
		return slices.ContainsFunc(p.uses, func(u use) bool { return u.ours })
	})
	switch { // whatever the pods tolerate
	case node.DeletionTimestamp != nil:
		return "is being deleted"
	case !d.ready(node.Name):
		return "is not Ready"
	case d.held(node):
		return "is held after a failover"
	case ours && !d.hasDriver(node.Name):
		return "does not run the driver"
	}
	for _, p := range group {
		for _, u := range p.uses {
			if u.ours && d.adverse(volume.Key{Handle: u.handle, Node: node.Name}) {
				return "is suspected not to reach PersistentVolume " + u.pv.Name
			}
		}
	}
	return filters.Misfit(node.Name)
}

// hasDriver reports whether the driver is registered on the node.
func (d *decider) hasDriver(node string) bool {
	csiNode := d.s.CSINodes[node]
	return csiNode != nil && slices.ContainsFunc(csiNode.Spec.Drivers, func(driver storagev1.CSINodeDriver) bool {
		return driver.Name == d.s.Policy.DriverName
	})
}

// placementGroup prepares the scheduler's filters for pods that need the same node.
func (d *decider) placementGroup(group []*podView, moves []placement.Move) *placement.Group {
	if d.s.Cluster == nil {
		d.s.Cluster = placement.New(&placement.Static{
			ByName: d.s.Nodes, Spaces: d.s.Namespaces, CSINodes: d.s.CSINodes, Claims: d.s.Claims, Volumes: d.s.Volumes,
			Attachments: d.s.Attachments, Pods: d.s.Pods,
		})
	}
	pods := make([]*v1.Pod, len(group))
	for i, p := range group {
		pods[i] = p.pod
	}
	return d.s.Cluster.Group(pods, moves)
}
