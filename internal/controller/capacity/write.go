package capacity

import (
	"context"
	"errors"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

func quantity(bytes int64) *resource.Quantity { return resource.NewQuantity(bytes, resource.BinarySI) }

// publish creates or patches the object, unless it is up to date.
func (c *Controller) publish(ctx context.Context, it item, object *storagev1.CSIStorageCapacity, size sizes) error {
	if object == nil {
		return c.create(ctx, it, size)
	}

	owned := c.cfg.Owner == nil || slices.ContainsFunc(object.OwnerReferences, func(o metav1.OwnerReference) bool { return o.UID == c.cfg.Owner.UID })
	if owned && hasSizes(object, size) {
		return nil
	}
	return c.patch(ctx, object, size, owned)
}

func hasSizes(object *storagev1.CSIStorageCapacity, size sizes) bool {
	if object.Capacity == nil || object.Capacity.Cmp(*quantity(size.available)) != 0 {
		return false
	}
	if object.MaximumVolumeSize == nil || size.largest == nil {
		return object.MaximumVolumeSize == nil && size.largest == nil
	}
	return object.MaximumVolumeSize.Cmp(*quantity(*size.largest)) == 0
}

func (c *Controller) create(ctx context.Context, it item, size sizes) error {
	object := &storagev1.CSIStorageCapacity{
		ObjectMeta:       metav1.ObjectMeta{GenerateName: namePrefix, Namespace: c.cfg.Namespace, Labels: c.cfg.ourLabels()},
		NodeTopology:     it.segment.NodeSelector(),
		StorageClassName: it.class,
		Capacity:         quantity(size.available),
	}
	if size.largest != nil {
		object.MaximumVolumeSize = quantity(*size.largest)
	}
	if c.cfg.Owner != nil {
		object.OwnerReferences = []metav1.OwnerReference{*c.cfg.Owner}
	}

	var created *storagev1.CSIStorageCapacity
	err := c.write(ctx, "create", func(ctx context.Context) (err error) {
		created, err = c.cfg.Client.StorageV1().CSIStorageCapacities(c.cfg.Namespace).Create(ctx, object, metav1.CreateOptions{})
		return err
	})
	if err != nil {
		return err
	}

	c.store.put(created)
	klog.FromContext(ctx).V(2).Info("Created CSIStorageCapacity", "name", created.Name, "bytes", size.available)
	return nil
}

// patch updates an object unless it has changed since it was read. It replaces the owner that an earlier
// deployment set.
func (c *Controller) patch(ctx context.Context, object *storagev1.CSIStorageCapacity, size sizes, owned bool) error {
	// The UID and resourceVersion make the patch conflict if another process has changed or taken the object.
	metadata := map[string]any{"uid": object.UID, "resourceVersion": object.ResourceVersion}
	if !owned {
		metadata["ownerReferences"] = []metav1.OwnerReference{*c.cfg.Owner}
	}

	body := map[string]any{"metadata": metadata, "capacity": quantity(size.available), "maximumVolumeSize": nil}
	if size.largest != nil {
		body["maximumVolumeSize"] = quantity(*size.largest)
	}

	var patched *storagev1.CSIStorageCapacity
	err := c.write(ctx, "patch", func(ctx context.Context) (err error) {
		patched, err = kube.MergePatch(ctx, c.cfg.Client.StorageV1().CSIStorageCapacities(object.Namespace), object.Name, body)
		return err
	})
	if apierrors.IsNotFound(err) {
		c.store.remove(object.UID) // the retry creates a new object
	}
	if err != nil {
		return fmt.Errorf("CSIStorageCapacity %s: %w", object.Name, err)
	}

	c.store.put(patched)
	klog.FromContext(ctx).V(2).Info("Changed CSIStorageCapacity", "name", patched.Name, "bytes", size.available)
	return nil
}

// deleteAll deletes objects unless they have changed since they were read.
func (c *Controller) deleteAll(ctx context.Context, objects []*storagev1.CSIStorageCapacity) error {
	var errs []error
	for _, object := range objects {
		if wait := c.access.remaining("delete"); wait > 0 {
			return &backoffError{"delete", wait}
		}

		err := c.write(ctx, "delete", func(ctx context.Context) error {
			return c.cfg.Client.StorageV1().CSIStorageCapacities(object.Namespace).Delete(ctx, object.Name, metav1.DeleteOptions{
				// Since it was read, the object may have been relabelled for another controller.
				Preconditions: &metav1.Preconditions{UID: &object.UID, ResourceVersion: &object.ResourceVersion},
			})
		})
		if err != nil && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("CSIStorageCapacity %s: %w", object.Name, err))
			continue
		}

		c.store.remove(object.UID)
		klog.FromContext(ctx).V(2).Info("Deleted obsolete CSIStorageCapacity", "name", object.Name)
	}
	return errors.Join(errs...)
}

// write sends a write request and records its result.
func (c *Controller) write(ctx context.Context, verb string, request func(context.Context) error) error {
	// A process that has lost its lease would overwrite or duplicate the objects of the new leader.
	if !c.cfg.IsLeader() {
		return errNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	err := request(ctx)
	c.metrics.writes.WithLabelValues(verb, result(err)).Inc()

	isRefused := c.access.observe(verb, err)
	if isRefused {
		return errors.Join(&backoffError{verb, c.access.remaining(verb)}, err)
	}
	if err != nil {
		return fmt.Errorf("trying to %s a CSIStorageCapacity in namespace %s: %w", verb, c.cfg.Namespace, err)
	}
	return nil
}
