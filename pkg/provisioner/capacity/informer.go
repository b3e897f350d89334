package capacity

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// ourLabels identify the objects that this controller manages.
func (cfg *Config) ourLabels() labels.Set {
	return labels.Set{LabelDriver: cfg.DriverName, LabelManagedBy: cfg.ManagedBy}
}

func (cfg *Config) isOurs(obj *storagev1.CSIStorageCapacity) bool {
	return obj.Namespace == cfg.Namespace && labels.SelectorFromSet(cfg.ourLabels()).Matches(labels.Set(obj.Labels))
}

// newInformer watches our objects. It is not in the shared factory: no other controller needs it, and without
// permission it would block the factory's sync.
func newInformer(cfg Config, access *access) (cache.SharedIndexInformer, error) {
	api := cfg.Client.StorageV1().CSIStorageCapacities(cfg.Namespace)
	selector := cfg.ourLabels().String()
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			options.LabelSelector = selector
			list, err := api.List(ctx, options)
			access.observe("list", err)
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			options.LabelSelector = selector
			w, err := api.Watch(ctx, options)
			access.observe("watch", err)
			return w, err
		},
	}
	informer := cache.NewSharedIndexInformer(cache.ToListWatcherWithWatchListSemantics(lw, cfg.Client), &storagev1.CSIStorageCapacity{}, 0, cache.Indexers{})
	if err := informer.SetTransform(kube.Trim); err != nil {
		return nil, fmt.Errorf("setting the transform of the informer for CSIStorageCapacity: %w", err)
	}
	err := informer.SetWatchErrorHandlerWithContext(func(ctx context.Context, r *cache.Reflector, err error) {
		if refused(err) {
			return // access has already reported it
		}
		cache.DefaultWatchErrorHandler(ctx, r, err)
	})
	if err != nil {
		return nil, fmt.Errorf("setting the error handler of the informer for CSIStorageCapacity: %w", err)
	}
	return informer, nil
}

// onObject stores an object, and queues its item if the object is obsolete or a duplicate.
func (c *Controller) onObject(obj any) {
	capacity, ok := obj.(*storagev1.CSIStorageCapacity)
	if !ok || !c.cfg.isOurs(capacity) {
		return
	}
	it, count := c.store.put(capacity)
	if wanted, known := c.desired.wants(it); known && (!wanted || count > 1) {
		c.backlog.add(it)
	}
}

// onObjectDeleted queues a desired item that has lost its last object.
func (c *Controller) onObjectDeleted(obj any) {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	capacity, ok := obj.(*storagev1.CSIStorageCapacity)
	if !ok {
		return
	}
	it, count, known := c.store.remove(capacity.UID)
	if !known {
		// We deleted the object, but its item may be desired again.
		it, count = itemOf(capacity), len(c.store.of(itemOf(capacity)))
	}
	if wanted, _ := c.desired.wants(it); wanted && count == 0 {
		c.backlog.add(it)
	}
}

// onClass triggers a new plan when one of the driver's classes changes.
func (c *Controller) onClass(obj any) {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	if class, ok := obj.(*storagev1.StorageClass); !ok || class.Provisioner == c.cfg.DriverName {
		c.triggerPlan()
	}
}
