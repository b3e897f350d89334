package capacity

import (
	"context"
	"fmt"
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// item is the segment and class that one object describes.
type item struct {
	segment topology.Segment
	class   string
	// malformed is the UID of an object that has our labels but no valid segment or class, for example after a
	// manual edit. The other fields are then empty. No plan has such an item, so the object is deleted.
	malformed types.UID
}

func itemOf(obj *storagev1.CSIStorageCapacity) item {
	if obj.NodeTopology == nil || len(obj.NodeTopology.MatchExpressions) > 0 || obj.StorageClassName == "" {
		return item{malformed: obj.UID}
	}
	return item{segment: topology.SegmentOf(obj.NodeTopology.MatchLabels), class: obj.StorageClassName}
}

// publishes reports whether a class gets CSIStorageCapacity objects.
func (cfg *Config) publishes(class *storagev1.StorageClass) bool {
	if class.Provisioner != cfg.DriverName {
		return false
	}
	late := ptr.Deref(class.VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
	return late || cfg.ImmediateBinding
}

// plan returns the desired items. Each has the UID of its class, to detect a recreated class.
func (cfg *Config) plan(classes []*storagev1.StorageClass, segments []topology.Segment) map[item]types.UID {
	items := map[item]types.UID{}
	for _, class := range classes {
		if !cfg.publishes(class) {
			continue
		}
		for _, segment := range segments {
			items[item{segment: segment, class: class.Name}] = class.UID
		}
	}
	return items
}

// desired is the latest plan.
type desired struct {
	mu sync.RWMutex
	// items is nil until the first plan. It is replaced, never modified.
	items map[item]types.UID
}

// set replaces the plan, and returns the items that were added or removed, or whose class was recreated.
func (g *desired) set(items map[item]types.UID) (changed []item) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for it, uid := range items {
		if was, ok := g.items[it]; !ok || was != uid {
			changed = append(changed, it)
		}
	}
	for it := range g.items {
		if _, ok := items[it]; !ok {
			changed = append(changed, it)
		}
	}

	g.items = items
	return changed
}

// all returns the plan, or nil before the first one. Do not modify it.
func (g *desired) all() map[item]types.UID {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.items
}

// wants reports whether the item should have an object. known is false before the first plan.
func (g *desired) wants(it item) (wanted, known bool) {
	items := g.all()
	_, wanted = items[it]
	return wanted, items != nil
}

// debounce delays a new plan, because nodes tend to change in bursts.
const debounce = 100 * time.Millisecond

func (c *Controller) triggerPlan() {
	runner.Signal(c.changed)
}

// firstPlan retries until there is a plan, and queues the obsolete objects. It returns false if ctx ends
// first.
func (c *Controller) firstPlan(ctx context.Context) bool {
	for {
		planned := c.replan(ctx)
		if planned {
			break
		}
		if !runner.Sleep(ctx, c.cfg.Clock, c.cfg.RetryIntervalStart) {
			return false
		}
	}

	for it, count := range c.store.items() {
		if wanted, _ := c.desired.wants(it); !wanted || count > 1 {
			c.queue.Add(it)
		}
	}
	return true
}

// runPlanner replans after each change of segments or classes.
func (c *Controller) runPlanner(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.changed:
		}

		if !runner.Sleep(ctx, c.cfg.Clock, debounce) {
			return
		}
		select {
		case <-c.changed: // this plan covers it
		default:
		}

		planned := c.replan(ctx)
		if !planned {
			if !runner.Sleep(ctx, c.cfg.Clock, c.cfg.RetryIntervalStart) {
				return
			}
			c.triggerPlan()
		}
	}
}

// replan computes the desired items, queues those that changed, and reports whether it succeeded. If a lister
// fails, the old plan stays, because an empty one would delete all objects.
func (c *Controller) replan(ctx context.Context) bool {
	logger := klog.FromContext(ctx)
	var changed []item
	err := runner.Recover(logger, c.metrics.panics, func() error {
		segments, err := c.cfg.Segments.Segments()
		if err != nil {
			return fmt.Errorf("finding the segments of the driver: %w", err)
		}
		classes, err := c.cfg.Classes.Lister().List(labels.Everything())
		if err != nil {
			return fmt.Errorf("listing storage classes: %w", err)
		}
		changed = c.desired.set(c.cfg.plan(classes, segments))
		return nil
	})
	if err != nil {
		logger.Error(err, "Cannot determine the desired CSIStorageCapacity objects, keeping the existing ones")
		return false
	}

	for _, it := range changed {
		c.queue.reset(it)
		c.queue.Add(it)
	}
	if len(changed) > 0 {
		logger.V(2).Info("Segments or classes have changed", "changed", len(changed), "items", len(c.desired.all()))
	}
	return true
}
