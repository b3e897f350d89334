package powerfence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// Obstacles explains for each of the nodes why its machine may not be switched off once it has failed. It omits
// those that may, and changes nothing. The limit on failing nodes is not among these: the Planner applies it.
//
// remedies says how to make the entry of a working node usable. Any other obstacle has its own advice.
func (c *Controller) Obstacles(names []string) (obstacles, remedies map[string]string) {
	if len(names) == 0 {
		return nil, nil
	}

	nodes := c.listNodes()
	t := c.trust()

	general := c.findGeneralObstacle(nodes)
	var sharers map[string]string
	if general == "" {
		sharers = t.file.FindSharers(nodes)
	}

	obstacles, remedies = map[string]string{}, map[string]string{}
	findHarm := c.harmFinder(t.file, nodes)
	offsAhead := c.countOffsAhead(nodes)
	for _, name := range names {
		node, err := c.nodes.Get(name)
		if err != nil {
			obstacles[name] = "its Node was deleted"
			continue
		}

		why := cmp.Or(general, t.file.FindObstacle(node, sharers))

		// These concern switching a machine off. The power of a node in maintenance is only read.
		if !c.isInMaintenance(node) {
			why = cmp.Or(why, findHarm(node), c.findRateObstacle(node, len(nodes), offsAhead))
		}

		if why == "" {
			why = t.findObstacle(node)

			// A node that has failed cannot be tested.
			if why != "" && c.isUp(node) {
				remedies[name] = t.remedyForEntry(node)
			}
		}
		why = cmp.Or(why, c.findSuspectDevice(node, t.file))

		// For a working node this is a forecast.
		if c.isUp(node) {
			why = cmp.Or(why, c.findSilentDevice(t, node))
		}

		if why != "" {
			obstacles[name] = why
		}
	}

	return obstacles, remedies
}

func (c *Controller) findObstacle(node *v1.Node) string {
	obstacles, _ := c.Obstacles([]string{node.Name})
	return obstacles[node.Name]
}

// findReadObstacle returns why a machine that reads off may not count as off, or "". Nothing is switched, so the limits do
// not apply, and only what questions its device does.
func (c *Controller) findReadObstacle(node *v1.Node) string {
	nodes := c.listNodes()
	f := c.file.Load()
	return cmp.Or(c.findGeneralObstacle(nodes), f.FindObstacle(node, f.FindSharers(nodes)))
}

// harmFinder returns a function that describes what else would be lost with a machine, or returns "".
func (c *Controller) harmFinder(f *power.File, nodes []*v1.Node) func(*v1.Node) string {
	plane := controlplane.Find(nodes, c.controlPlanePods(""), c.isUp)
	data := sync.OnceValue(func() localdisks.Data {
		volumes, _ := c.volumes.List(labels.Everything()) // listers do not fail
		pods, _ := c.pods.List(labels.Everything())
		return localdisks.Find(volumes, pods)
	})
	return func(node *v1.Node) string {
		why := plane.WhyNeeded(node.Name)
		if why == "" && f.ErasesDisks(node) {
			csiNode, _ := c.csiNodes.Get(node.Name) // nil if it is missing
			return power.DescribeLoss(node, data().Describe(node, csiNode))
		}
		return why
	}
}

func (c *Controller) listNodes() []*v1.Node {
	nodes, _ := c.nodes.List(labels.Everything()) // listers do not fail
	slices.SortFunc(nodes, func(a, b *v1.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes
}

// findGeneralObstacle returns why no machine may be switched off, or "".
func (c *Controller) findGeneralObstacle(nodes []*v1.Node) string {
	if c.stopped.Load() {
		return "all power fencing is stopped. If no user has stopped it, a node kept running after its device had reported it off; " + c.howToResume()
	}

	// A node that renews its Lease after its "off" has either booted, or was never off because its device switches another
	// machine. Until its boot ID shows which, the devices of the other nodes may be as wrong, so none is used.
	for _, node := range nodes {
		wasOff := nodestate.HasFenceTaint(node) || c.isRenewingAfterOff(node.Name)
		if wasOff && c.renewsLease(node.Name) {
			return "node " + node.Name + " was switched off and renews its Lease, and is not yet known to have rebooted"
		}
	}

	return ""
}

// findSuspectDevice returns what a call has shown to be wrong with a device of the node, or "".
func (c *Controller) findSuspectDevice(node *v1.Node, f *power.File) string {
	for _, d := range f.DevicesOf(node) {
		if _, ok := c.misspelt.Load(d.Spelling()); ok {
			return fmt.Sprintf("agent %s does not know one of its parameters, and so may address another machine; correct --power-config", d)
		}
	}

	// Such a device would confirm any "off" at once, and the node would be tainted out-of-service while it still writes.
	if metav1.HasAnnotation(node.ObjectMeta, AnnotationReadsOff) {
		return "its power device read it as off while it ran (annotation " + AnnotationReadsOff + "), so the device may be another machine's"
	}
	return ""
}

// findSilentDevice returns an obstacle if no power device of a working node has answered. It serves only the forecast:
// once the node has failed, the device is tried anyway.
func (c *Controller) findSilentDevice(t trust, node *v1.Node) string {
	if c.findings.get(node.Name).state == deviceUnreachable && len(c.answering(t, node)) == 0 {
		return "its power device did not answer at the last check"
	}
	return ""
}
