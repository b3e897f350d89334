package capacity

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
)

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
	if err := informer.SetTransform(kubecache.Trim); err != nil {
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
func (c *Controller) onObject(before, after *storagev1.CSIStorageCapacity) {
	if after == nil {
		c.onObjectDeleted(before)
		return
	}
	// Other programs publish objects too, and we would delete those as obsolete.
	if !c.cfg.isOurs(after) {
		return
	}

	it, count := c.store.put(after)
	wanted, known := c.desired.wants(it)
	surplus := !wanted || count > 1
	if known && surplus {
		c.queue.Add(it)
	}
}

// onObjectDeleted queues a desired item that has lost its last object.
func (c *Controller) onObjectDeleted(capacity *storagev1.CSIStorageCapacity) {
	it, count, known := c.store.remove(capacity.UID)
	if !known {
		// We deleted the object, but its item may be desired again.
		it = itemOf(capacity)
		count = len(c.store.of(itemOf(capacity)))
	}

	if wanted, _ := c.desired.wants(it); wanted && count == 0 {
		c.queue.Add(it)
	}
}

// onClass triggers a new plan when one of the driver's classes changes.
func (c *Controller) onClass(before, after *storagev1.StorageClass) {
	wasOurs := before != nil && before.Provisioner == c.cfg.DriverName
	isOurs := after != nil && after.Provisioner == c.cfg.DriverName
	if wasOurs || isOurs {
		c.triggerPlan()
	}
}

func (c *Controller) subscribe() (unsubscribe func(), err error) {
	fromSegments, err := c.cfg.Segments.Subscribe(c.triggerPlan)
	if err != nil {
		return nil, fmt.Errorf("watching the segments of the driver: %w", err)
	}

	classes := c.cfg.Classes.Informer()
	registration, err := classes.AddEventHandler(kube.OnChange(c.onClass))
	if err != nil {
		fromSegments()
		return nil, fmt.Errorf("watching storage classes: %w", err)
	}

	return func() {
		fromSegments()
		_ = classes.RemoveEventHandler(registration) // it fails for another informer's handler only
	}, nil
}
