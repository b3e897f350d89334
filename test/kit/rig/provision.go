package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// claimSize is the number of bytes that NewClaim requests.
const claimSize = 1 << 30

// NewClass creates a StorageClass for the driver, with a pass for the fence that works there. change may be nil.
func (r *Rig) NewClass(ctx context.Context, name string, change func(*storagev1.StorageClass)) (*storagev1.StorageClass, error) {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: r.DriverName()}
	if change != nil {
		change(class)
	}

	// The pass comes first, because ha-sidecar reads the results at once when a class appears.
	if err := r.proveWorkingFence(ctx, class); err != nil {
		return nil, err
	}

	class, err := r.Client.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("creating StorageClass %s: %w", name, err)
	}
	return class, nil
}

// DeclareDetach is a change for NewClass that declares the detach fence.
func DeclareDetach(class *storagev1.StorageClass) {
	metav1.SetMetaDataAnnotation(&class.ObjectMeta, "ha-sidecar.io/fence", "detach")
}

// NewClaim creates a 1 GiB ReadWriteOnce claim. change may be nil.
func (r *Rig) NewClaim(ctx context.Context, name, class string, change func(*v1.PersistentVolumeClaim)) (*v1.PersistentVolumeClaim, error) {
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: Namespace},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, StorageClassName: &class,
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{
				v1.ResourceStorage: *resource.NewQuantity(claimSize, resource.BinarySI)}},
		},
	}
	if change != nil {
		change(claim)
	}
	claim, err := r.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, metav1.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("creating PersistentVolumeClaim %s: %w", name, err)
	}
	return claim, nil
}

// AwaitBound waits until a claim and its PersistentVolume are bound to each other.
func (r *Rig) AwaitBound(ctx context.Context, namespace, claim string) (pv *v1.PersistentVolume, err error) {
	err = r.Await(ctx, "claim "+namespace+"/"+claim+" is bound", func() bool {
		now := r.Claim(namespace, claim)
		if now == nil || now.Status.Phase != v1.ClaimBound {
			return false
		}
		found := r.PV(now.Spec.VolumeName)
		if found == nil || found.Status.Phase != v1.VolumeBound || found.Spec.ClaimRef == nil || found.Spec.ClaimRef.UID != now.UID {
			return false
		}
		pv = found
		return true
	})
	return pv, err
}

// Class is the StorageClass that Provision uses.
const Class = "provisioned"

// Provision creates a claim, and Class if necessary, and waits until it is provisioned and
// bound. modes defaults to ReadWriteOnce. Unprovision undoes it.
func (r *Rig) Provision(ctx context.Context, claim string, modes ...v1.PersistentVolumeAccessMode) (*v1.PersistentVolume, error) {
	if _, err := r.NewClass(ctx, Class, func(class *storagev1.StorageClass) {
		class.ReclaimPolicy = new(v1.PersistentVolumeReclaimDelete)
	}); err != nil && !apierrors.IsAlreadyExists(err) {
		return nil, err
	}
	if _, err := r.NewClaim(ctx, claim, Class, func(c *v1.PersistentVolumeClaim) {
		if len(modes) > 0 {
			c.Spec.AccessModes = modes
		}
	}); err != nil {
		return nil, err
	}
	pv, err := r.AwaitBound(ctx, Namespace, claim)
	if err != nil {
		return nil, err
	}
	// The claim could have bound to an existing volume.
	if by := pv.Annotations[provisionedBy]; by != r.DriverName() || pv.Spec.CSI == nil || pv.Spec.CSI.Driver != by {
		return nil, fmt.Errorf("claim %s is bound to PersistentVolume %s, which %q provisioned and not %s", claim, pv.Name, by, r.DriverName())
	}
	return pv, nil
}

// provisionedBy is the annotation that names a PersistentVolume's provisioner.
const provisionedBy = "pv.kubernetes.io/provisioned-by"

// Unprovision deletes a claim that Provision made, and waits until its
// PersistentVolume and the volume at the driver are gone too.
func (r *Rig) Unprovision(ctx context.Context, claim string, pv *v1.PersistentVolume) error {
	if err := r.Client.CoreV1().PersistentVolumeClaims(Namespace).Delete(ctx, claim, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("deleting PersistentVolumeClaim %s: %w", claim, err)
	}
	var bad error
	err := r.Await(ctx, "claim "+claim+", PersistentVolume "+pv.Name+" and its volume are gone", func() bool {
		if r.Claim(Namespace, claim) != nil || r.PV(pv.Name) != nil {
			return false
		}
		volumes, err := r.Driver.Volumes(ctx)
		bad = err
		return err != nil || !slices.ContainsFunc(volumes, func(v simctl.Volume) bool { return v.ID == pv.Spec.CSI.VolumeHandle })
	})
	return errors.Join(err, bad)
}

// VolumeOf returns the cached PersistentVolume of a claim in Namespace, or nil.
func (r *Rig) VolumeOf(claim string) *v1.PersistentVolume {
	c := r.Claim(Namespace, claim)
	if c == nil || c.Spec.VolumeName == "" {
		return nil
	}
	return r.PV(c.Spec.VolumeName)
}

// Export lets all nodes mount a volume without an attachment, as a file server does. Mounts from before the call
// become stale.
func (r *Rig) Export(ctx context.Context, handle string) error {
	return r.ExportAt(ctx, Driver, handle)
}

// ExportAt is Export for a volume of either driver.
func (r *Rig) ExportAt(ctx context.Context, driver, handle string) error {
	store, err := state.New(state.Config{Dir: r.stateDirOf(driver)})
	if err != nil {
		return err
	}
	errs := []error{store.Unpublish(ctx, handle, "")}
	for _, node := range r.nodeNames() {
		_, err := store.Publish(ctx, state.Publication{Volume: handle, Node: node, Mode: "MULTI_NODE_MULTI_WRITER"})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Unexport ends ExportAt, after which the driver can delete the volume.
func (r *Rig) Unexport(ctx context.Context, driver, handle string) error {
	store, err := state.New(state.Config{Dir: r.stateDirOf(driver)})
	if err != nil {
		return err
	}
	return store.Unpublish(ctx, handle, "")
}

// Handle returns the volume handle of the named claim or PersistentVolume.
func (r *Rig) Handle(name string) (string, error) {
	source, err := r.source(name)
	if err != nil {
		return "", err
	}
	return source.VolumeHandle, nil
}

func (r *Rig) source(name string) (*v1.CSIPersistentVolumeSource, error) {
	pv := r.VolumeOf(name)
	if pv == nil {
		pv = r.PV(name)
	}
	if pv == nil || pv.Spec.CSI == nil {
		return nil, fmt.Errorf("%s is neither a claim with a volume of a CSI driver nor such a PersistentVolume", name)
	}
	return pv.Spec.CSI, nil
}

// DriverVolumes returns the driver's volumes, keyed by the name passed to CreateVolume.
func (r *Rig) DriverVolumes(ctx context.Context) (map[string]simctl.Volume, error) {
	all, err := r.Driver.Volumes(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing the driver's volumes: %w", err)
	}
	named := map[string]simctl.Volume{}
	for _, volume := range all {
		named[volume.Name] = volume
	}
	return named, nil
}
