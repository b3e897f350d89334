package capacity

import (
	"sync"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// item is the segment and class that one object describes.
type item struct {
	segment topology.Segment
	class   string
	// malformed is set instead for an object that has our labels but no valid segment or class, for example after
	// a manual edit.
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
	late := class.VolumeBindingMode != nil && *class.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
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
