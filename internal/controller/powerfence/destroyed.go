package powerfence

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// deletedFor is how long a deleted Node without volumes is remembered.
const deletedFor = time.Hour

// deletedNode is the last version of a deleted Node. Its devices cannot be found without it.
type deletedNode struct {
	*v1.Node
	at        time.Time
	destroyed bool
}

// deletedNodes remembers the deleted Nodes. A standby fills it too, because the leader may have run on the machine.
type deletedNodes struct {
	mu     sync.Mutex
	byName map[string]deletedNode
}

func (d *deletedNodes) get(name string) deletedNode {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.byName[name]
}

func (d *deletedNodes) list() []deletedNode {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.byName))
}

// setDestroyed marks a deleted Node as destroyed. It returns false if another Node has had the name since, whose machine
// may be running.
func (d *deletedNodes) setDestroyed(node deletedNode) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.byName[node.Name] != node {
		return false
	}

	node.destroyed = true
	d.byName[node.Name] = node
	return true
}

// trackDeletion is the event handler of Nodes.
func (c *Controller) trackDeletion(before, after *v1.Node) {
	c.deleted.mu.Lock()
	defer c.deleted.mu.Unlock()

	if after != nil {
		delete(c.deleted.byName, after.Name)
		return
	}

	maps.DeleteFunc(c.deleted.byName, func(name string, node deletedNode) bool {
		return c.cfg.Clock.Since(node.at) > deletedFor && !c.hasVolumes(name)
	})
	c.deleted.byName[before.Name] = deletedNode{Node: before, at: c.cfg.Clock.Now()}
}

func (c *Controller) hasVolumes(node string) bool {
	return len(c.attachmentsByNode(node)) > 0 || slices.ContainsFunc(c.podsByNode(node), hasClaim)
}

// listDeleted returns the deleted Nodes whose volumes would be freed if their machines were destroyed.
func (c *Controller) listDeleted() (names []string) {
	for _, node := range c.deleted.list() {
		if !node.destroyed && c.hasVolumes(node.Name) && c.file.Load().HasBuiltIn(node.Node) {
			names = append(names, node.Name)
		}
	}
	return names
}

// readDeleted asks whether the machine of a deleted Node is destroyed. Being off is not enough: no taint could keep a
// new boot from starting the old pods.
func (c *Controller) readDeleted(ctx context.Context, name string) {
	node := c.deleted.get(name)
	if node.Node == nil {
		return
	}

	c.withinQuota(node.Node, "identify", func() { c.identify(ctx, node.Node, power.MethodsOf(c.file.Load().DevicesOf(node.Node))) })

	if err := c.syncConfigMaps(ctx); err != nil {
		klog.FromContext(ctx).Error(err, "Failed to check the machine of a deleted Node, retrying", "node", name)
		return
	}
	// Only a proven method counts. An entry that names another machine would free the volumes of one that runs.
	if !slices.ContainsFunc(c.readers(c.trust(), node.Node), c.reportsDestroyed) {
		return
	}
	if c.deleted.setDestroyed(node) {
		c.report(ctx, name, v1.EventTypeWarning, EventDestroyed, "The platform has destroyed the machine of the deleted Node, so it counts as off")
		c.cfg.NoteDestroyed(name)
	}
}

// Destroyed returns the sorted names of deleted Nodes whose machines can never run again.
func (c *Controller) Destroyed() (names []string) {
	for _, node := range c.deleted.list() {
		if node.destroyed {
			names = append(names, node.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (c *Controller) reportsDestroyed(m power.Method) bool {
	report, _ := c.reports.get(m[0])
	return report.Destroyed
}

// isDestroyed reports whether there is no machine left to start. It does not show that the node is off.
func (c *Controller) isDestroyed(t trust, node *v1.Node) bool {
	return recordOf(node).Destroyed || slices.ContainsFunc(t.startable(node), c.reportsDestroyed)
}

// recordDestroyed is the last step of a fence whose machine is gone. The platform soon forgets the machine, so the next
// leader could not ask.
func (c *Controller) recordDestroyed(ctx context.Context, node *v1.Node) error {
	rec := recordOf(node)
	if rec.Destroyed {
		return nil
	}

	rec.Destroyed = true
	if _, err := c.writeRecord(ctx, node, rec, node.Spec.Taints); err != nil {
		return err
	}
	c.report(ctx, node.Name, v1.EventTypeWarning, EventDestroyed, "The platform has destroyed the machine, so it is not switched on. Delete the Node, unless the cloud's controller does")
	return nil
}
