package powerfence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// minControlPlane is the number of control-plane nodes from which the others keep a quorum without one.
	minControlPlane = 3
	// returnWithin is how long after the others a healthy node may take to come back from a mass failure.
	returnWithin = time.Minute
)

// Obstacles says for each of the nodes why its machine may not be switched off once it has failed. It omits
// those that may.
func (c *Controller) Obstacles(names []string) map[string]string {
	if len(names) == 0 {
		return nil
	}
	nodes, f := c.listNodes(), c.file.Load()
	general := c.findGeneralObstacle(nodes)
	var sharers map[string]string
	if general == "" {
		sharers = f.findSharers(nodes)
	}
	obstacles, oneMore, unreachable := map[string]string{}, c.findLimitObstacle(nodes), sets.New(c.Unreachable()...)
	for _, name := range names {
		node, err := c.nodes.Get(name)
		if err != nil {
			obstacles[name] = "its Node was deleted"
		} else if why := cmp.Or(general, f.findDeviceObstacle(node, sharers), c.findSuspectDevice(node, f), findQuorumObstacle(node, nodes, c.isUp)); why != "" {
			obstacles[name] = why
		} else if oneMore != "" && c.isUp(node) {
			obstacles[name] = oneMore
		} else if unreachable.Has(name) && c.isUp(node) { // once it has failed, the device is tried all the same
			obstacles[name] = "its power device did not answer at the last check"
		}
	}
	return obstacles
}

func (c *Controller) listNodes() []*v1.Node {
	nodes, _ := c.nodes.List(labels.Everything()) // listers do not fail
	slices.SortFunc(nodes, func(a, b *v1.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes
}

// isUp is false as soon as a Lease is overdue, because nodes that fail together do not become Unknown together.
func (c *Controller) isUp(node *v1.Node) bool {
	return kube.NodeReady(node) && !c.isOverdue(node.Name) && !isBeingFenced(node)
}

// findGeneralObstacle returns why no machine may be switched off, or "".
func (c *Controller) findGeneralObstacle(nodes []*v1.Node) string {
	if c.stopped.Load() {
		return "all power fencing is stopped, because a node kept running after its device had reported it off; " + c.howToResume()
	}
	failing := 0
	for _, node := range nodes {
		if c.isUp(node) {
			continue
		}
		if failing++; hasPowerTaint(node) && !c.isOverdue(node.Name) && !c.cachedRenewTime(node.Name).IsZero() {
			return "node " + node.Name + " was switched off and renews its Lease, and is not yet known to have rebooted"
		}
	}
	if limit := move.NodeLimit(c.cfg.MaxFailingNodes, len(nodes)); failing > limit {
		c.tooManyAt.Store(new(c.cfg.Clock.Now()))
		return fmt.Sprintf("%d of %d nodes fail or are not back from a power fence, and %d may (--max-failing-nodes=%s)", failing, len(nodes), limit, c.cfg.MaxFailingNodes.String())
	}
	if c.hadMassFailure() {
		return "too many nodes failed until less than a minute ago, and it may come back like the others"
	}
	return ""
}

// findLimitObstacle returns why a node that is up would not be switched off if it failed too, or "".
func (c *Controller) findLimitObstacle(nodes []*v1.Node) string {
	if failing := len(slices.DeleteFunc(slices.Clone(nodes), c.isUp)); failing >= move.NodeLimit(c.cfg.MaxFailingNodes, len(nodes)) {
		return fmt.Sprintf("%d other nodes fail or are not back from a power fence, and no more may (--max-failing-nodes=%s)", failing, c.cfg.MaxFailingNodes.String())
	}
	return ""
}

func (c *Controller) hadMassFailure() bool {
	at := c.tooManyAt.Load()
	return at != nil && c.cfg.Clock.Since(*at) < returnWithin
}

func (f *file) findDeviceObstacle(node *v1.Node, sharers map[string]string) string {
	switch boot := node.Status.NodeInfo.BootID; {
	case len(f.devicesOf(node)) == 0:
		return "no entry of --power-config has its name or matches its provider ID"
	case sharers[node.Name] != "":
		return "it has the same power device as node " + sharers[node.Name] + "; correct --power-config, or delete the Node that no longer exists"
	case boot == "" || len(validation.IsValidLabelValue(volume.PowerTaintValue(boot))) > 0:
		return "its Node has no boot ID by which a new boot could be recognized"
	}
	return ""
}

// findSuspectDevice returns what a call has shown to be wrong with a device of the node, or "".
func (c *Controller) findSuspectDevice(node *v1.Node, f *file) string {
	for _, d := range f.devicesOf(node) {
		if _, ok := c.misspelt.Load(d.spelling()); ok {
			return fmt.Sprintf("agent %s does not know one of its parameters, and so may address another machine; correct --power-config", d)
		}
	}
	if metav1.HasAnnotation(node.ObjectMeta, AnnotationReadsOff) {
		return "its power device read it as off while it ran (annotation " + AnnotationReadsOff + "), so the device may be another machine's"
	}
	return ""
}

// findQuorumObstacle spares a control-plane node whose etcd member may be running and needed.
func findQuorumObstacle(node *v1.Node, nodes []*v1.Node, isUp func(*v1.Node) bool) string {
	if !isControlPlane(node) {
		return ""
	}
	others := slices.DeleteFunc(slices.Clone(nodes), func(n *v1.Node) bool { return !isControlPlane(n) || n.Name == node.Name })
	if len(others)+1 < minControlPlane || slices.ContainsFunc(others, func(n *v1.Node) bool { return !isUp(n) }) {
		return fmt.Sprintf("it is a control-plane node, which needs at least %d others, all of them Ready", minControlPlane-1)
	}
	return ""
}

func isControlPlane(node *v1.Node) bool {
	return slices.ContainsFunc([]string{"control-plane", "controlplane", "master", "etcd"}, func(role string) bool {
		_, ok := node.Labels["node-role.kubernetes.io/"+role]
		return ok
	})
}
