package csiprovisioner

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ShouldDelete implements provisioner.DeletionGuard.
func (p *Provisioner) ShouldDelete(_ context.Context, pv *v1.PersistentVolume) bool {
	return p.cfg.Mine(pv)
}

// Delete implements provisioner.Provisioner.
func (p *Provisioner) Delete(*v1.PersistentVolume) error {
	return errors.New("csiprovisioner: call DeleteExt")
}

// DeleteExt implements provisioner.ContextDeleter. It is idempotent.
func (p *Provisioner) DeleteExt(ctx context.Context, pv *v1.PersistentVolume) error {
	if !p.cfg.Mine(pv) {
		return &provisioner.IgnoredError{Reason: "the volume is not on this node"}
	}
	csiPV, err := p.migration.toCSI(pv)
	if err != nil {
		return err
	}
	switch {
	case csiPV.Spec.CSI == nil || csiPV.Spec.CSI.VolumeHandle == "":
		return fmt.Errorf("PersistentVolume %s names no CSI volume and no in-tree one that has moved to driver %s: delete its volume by hand, and then its finalizers", pv.Name, p.cfg.DriverName)
	case csiPV.Spec.CSI.Driver != p.cfg.DriverName:
		return fmt.Errorf("PersistentVolume %s is of driver %s, not %s: correct or remove its annotation %s", pv.Name, csiPV.Spec.CSI.Driver, p.cfg.DriverName, provisioner.AnnotationProvisionedBy)
	case !p.cfg.Capabilities().CreateDelete:
		return fmt.Errorf("driver %s does not have CREATE_DELETE_VOLUME: delete volume %s by hand, and then the finalizers of PersistentVolume %s", p.cfg.DriverName, csiPV.Spec.CSI.VolumeHandle, pv.Name)
	}
	ref, err := p.deletionSecretRef(ctx, pv)
	if err != nil {
		return err
	}
	secrets, err := p.readSecret(ctx, ref)
	var withoutSecret error
	if errors.Is(err, errNoSecret) || apierrors.IsForbidden(err) {
		// The secret or its Role may have been deleted with their namespace. Try without it; a driver
		// that needs it should fail.
		withoutSecret, err = err, nil
	}
	if err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(volume.WithMigrated(ctx, pv.Spec.CSI == nil), p.cfg.Timeout)
	defer cancel()
	_, err = p.cfg.Driver.DeleteVolume(bounded, &csi.DeleteVolumeRequest{VolumeId: csiPV.Spec.CSI.VolumeHandle, Secrets: secrets})
	switch {
	case withoutSecret == nil:
		return err
	case err != nil:
		return fmt.Errorf("%w; the driver was called without its secret: %w", err, withoutSecret)
	}
	klog.FromContext(ctx).Info("The volume is deleted without its secret", "reason", withoutSecret.Error())
	p.cfg.Recorder.Eventf(pv, v1.EventTypeWarning, provisioner.ReasonVolumeDelete,
		"The driver reported volume %s as deleted, but was called without its secret (%v). If the driver needs the secret, check that the volume is gone", csiPV.Spec.CSI.VolumeHandle, withoutSecret)
	return nil
}

// deletionSecretRef returns the secret that the PersistentVolume names, or else that of its class.
func (p *Provisioner) deletionSecretRef(ctx context.Context, pv *v1.PersistentVolume) (*v1.SecretReference, error) {
	name, named := pv.Annotations[annotationDeletionSecretName]
	namespace, placed := pv.Annotations[annotationDeletionSecretNamespace]
	switch {
	case name != "" && namespace != "":
		return &v1.SecretReference{Name: name, Namespace: namespace}, nil
	case named && placed:
		return nil, nil
	case pv.Spec.StorageClassName == "":
		return nil, nil
	}
	class, err := p.cfg.Classes.Get(pv.Spec.StorageClassName)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading StorageClass %s: %w", pv.Spec.StorageClassName, err)
	}
	class, _, err = p.migration.class(ctx, class)
	if err != nil {
		return nil, err
	}
	// The claim is gone, so templates can use its name but not its annotations.
	var claim *v1.PersistentVolumeClaim
	if ref := pv.Spec.ClaimRef; ref != nil {
		claim = &v1.PersistentVolumeClaim{}
		claim.Namespace, claim.Name = ref.Namespace, ref.Name
	}
	ref, err := secretRef(class.Name, provisionerSecret, class.Parameters, pv.Name, claim)
	if err != nil {
		return nil, fmt.Errorf("finding the secret to delete the volume with: %w; name it in the annotations %s and %s of PersistentVolume %s", err, annotationDeletionSecretName, annotationDeletionSecretNamespace, pv.Name)
	}
	return ref, nil
}

// deleteLeftover deletes a new volume that the claim cannot use. If that fails, the intent
// remembers the volume; after a restart, the same request finds it again.
func (p *Provisioner) deleteLeftover(ctx context.Context, in *intent, created *csi.Volume, secrets map[string]string, problem error) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	if in.leftover == nil {
		in.leftoverFoundEarly = p.LateFor() > 0
	}
	in.leftover, in.leftoverReason = created, problem
	id := truncated(created.GetVolumeId())
	other, err := p.pvOfHandle(ctx, in.Volume.Name, created.GetVolumeId())
	if err != nil {
		return nil, provisioner.ProvisioningInBackground, fmt.Errorf("%w; volume %s is not deleted: %w", problem, id, err)
	}
	if other != "" {
		// The volume existed before, and may contain data.
		p.Settle(in.Claim.UID)
		return nil, provisioner.ProvisioningFinished, fmt.Errorf("%w; volume %s is that of PersistentVolume %s, and so is not deleted: this is a fault of the driver, or two claims have one volume name", problem, id, other)
	}
	bounded, cancel := context.WithTimeout(volume.WithMigrated(ctx, in.Migrated), p.cfg.Timeout)
	defer cancel()
	if _, err := p.cfg.Driver.DeleteVolume(bounded, &csi.DeleteVolumeRequest{VolumeId: created.GetVolumeId(), Secrets: secrets}); err != nil {
		return nil, provisioner.ProvisioningInBackground, fmt.Errorf("%w; deleting volume %s again: %w; will retry", problem, id, err)
	}
	klog.FromContext(ctx).Info("Deleted a volume that the claim cannot use", "volume", id, "reason", problem.Error())
	p.Settle(in.Claim.UID)
	return nil, provisioner.ProvisioningFinished, fmt.Errorf("%w; volume %s is deleted again", problem, id)
}

// pvOfHandle returns the name of a PersistentVolume that refers to a volume, or "". The claim's own
// is read from the API server, because it may have been saved a moment ago.
func (p *Provisioner) pvOfHandle(ctx context.Context, own, handle string) (string, error) {
	live, err := p.livePV(ctx, own)
	if err != nil {
		return "", err
	}
	pvs, err := p.cfg.Volumes.List(labels.Everything())
	if err != nil {
		return "", fmt.Errorf("listing PersistentVolumes: %w", err)
	}
	if live != nil {
		pvs = append(pvs, live)
	}
	for _, pv := range pvs {
		if src := p.CSIVolume(pv); src != nil && src.Driver == p.cfg.DriverName && src.VolumeHandle == handle {
			return pv.Name, nil
		}
	}
	return "", nil
}

// livePV reads a PersistentVolume from the API server. It returns nil if there is none.
func (p *Provisioner) livePV(ctx context.Context, name string) (*v1.PersistentVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	pv, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading PersistentVolume %s: %w", name, err)
	}
	return pv, nil
}
