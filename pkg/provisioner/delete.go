package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
)

// lookAgain is how long a deletion waits for an event that may have been missed.
const lookAgain = 15 * time.Second

// deleteVolume deletes the volume of a PersistentVolume, and then the
// PersistentVolume. What it goes by is read live: an informer that lags must
// not cost data.
func (ctrl *ProvisionController) deleteVolume(ctx context.Context, pv *v1.PersistentVolume) (err error) {
	defer ctrl.forgetIfGone(pv)
	defer func() { ctrl.tellUnread(pv, ReasonVolumeFailedDelete, err) }()
	deleted, told := ctrl.ops.wasDeleted(pv.UID)
	if told && pv.DeletionTimestamp != nil && hasFinalizer(pv) {
		// Somebody put it on after we had looked; or else the informer lags.
		return ctrl.takeFinalizer(ctx, pv)
	}
	if told {
		return nil // the informer lags
	}
	if !deleted {
		if ctrl.restored(pv) {
			return ctrl.keepRestored(pv)
		}
		// The informer is enough to wait by; what speaks for the deletion is read live.
		if by, err := ctrl.attached(pv); err == nil && by != "" {
			return ctrl.waitsForDetach(pv, by)
		}
		live, err := ctrl.livePV(ctx, pv.Name)
		if err != nil {
			return err
		}
		if live == nil || live.UID != pv.UID || !ctrl.rules.shouldDelete(live) {
			return nil
		}
		if ctrl.usedAgain(live) {
			return nil
		}
		pv = live
		if err := ctrl.claimIsGone(ctx, pv); err != nil {
			return err
		}
		if done, err := ctrl.deleteOnce(ctx, pv); !done || err != nil {
			return err
		}
	}
	return ctrl.deletePV(ctx, pv)
}

// forgetIfGone drops what is remembered of a PersistentVolume that went while it
// was worked on: no event of it will follow.
func (ctrl *ProvisionController) forgetIfGone(pv *v1.PersistentVolume) {
	if known, err := ctrl.volumes.Get(pv.Name); err != nil || known.UID != pv.UID {
		ctrl.ops.gone(pv.UID)
		ctrl.told.forget(pv.UID)
	}
}

// usedAgain reports whether somebody has taken the claim off a PersistentVolume, or its
// UID alone, so that another, or one of its name, can have the volume:
// kube-controller-manager has not seen it yet, and makes it Available. Where there is no
// CSI volume it is deleted, as by sig-storage-lib-external-provisioner.
func (ctrl *ProvisionController) usedAgain(pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return (ref == nil || ref.UID == "") && ctrl.csiVolume(pv) != nil
}

// claimIsGone refuses to delete the volume of a Released PersistentVolume that a claim
// still has or asks for.
func (ctrl *ProvisionController) claimIsGone(ctx context.Context, pv *v1.PersistentVolume) error {
	claim, err := ctrl.claimOf(ctx, pv)
	if err != nil || claim == nil {
		return err
	}
	return ctrl.refuse(pv, whyKept(pv, claim, "delete the claim"))
}

// whyKept says what a claim has to do with a Released PersistentVolume, and what to do,
// also to have the volume deleted.
func whyKept(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim, toDelete string) string {
	ref, name := pv.Spec.ClaimRef, claim.Namespace+"/"+claim.Name
	const asks = "The volume is not deleted: claim %s asks for PersistentVolume %s by spec.volumeName, but %s. To give the volume to the claim, %s; to have the volume deleted, %s"
	switch {
	case ref == nil, ref.UID == "", ref.UID == claim.UID:
		// kube-controller-manager had not seen it yet, and is about to bind the claim.
		return fmt.Sprintf("The volume is not deleted: PersistentVolume %s is Released, yet its claim %s exists", pv.Name, name)
	case ref.Namespace == claim.Namespace && ref.Name == claim.Name:
		return fmt.Sprintf(asks, name, pv.Name, "the uid in its spec.claimRef is that of an earlier claim",
			// Without any uid a claim that was bound when it was exported stays Lost.
			fmt.Sprintf(`set that uid to the claim's (kubectl patch pv %s -p '{"spec":{"claimRef":{"uid":"%s"}}}')`, pv.Name, claim.UID), toDelete)
	default:
		return fmt.Sprintf(asks, name, pv.Name, fmt.Sprintf("its spec.claimRef names claim %s/%s, which is gone", ref.Namespace, ref.Name),
			fmt.Sprintf(`remove claimRef (kubectl patch pv %s --type=json -p '[{"op":"remove","path":"/spec/claimRef"}]')`, pv.Name), toDelete)
	}
}

// claimOf reads the claim that a PersistentVolume is bound to, or that asks for it by
// spec.volumeName; nil if there is none. Whoever asks by name has data there: the UID in
// claimRef is an old one where objects were made again from their manifests.
//
// The claim that claimRef names is read live, whatever its UID. Any other is one that the
// informer knows.
func (ctrl *ProvisionController) claimOf(ctx context.Context, pv *v1.PersistentVolume) (*v1.PersistentVolumeClaim, error) {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		ref = &v1.ObjectReference{}
	}
	if ref.Name != "" {
		claim, err := ctrl.readClaim(ctx, ref.Namespace, ref.Name)
		if err != nil {
			return nil, err
		}
		if claim != nil && (claim.Spec.VolumeName == pv.Name || claim.Spec.VolumeName == "" && claim.UID == ref.UID) {
			return claim, nil
		}
	}
	for _, known := range ctrl.claimsByVolume(pv.Name) {
		if known.Namespace == ref.Namespace && known.Name == ref.Name {
			continue // read above
		}
		claim, err := ctrl.readClaim(ctx, known.Namespace, known.Name)
		if err != nil || claim != nil && claim.Spec.VolumeName == pv.Name {
			return claim, err
		}
	}
	return nil, nil
}

// refuse tells why a volume is not deleted, and has it looked at again.
func (ctrl *ProvisionController) refuse(pv *v1.PersistentVolume, message string) error {
	if ctrl.told.news(pv.UID, message, ctrl.clock.Now()) {
		ctrl.recorder.Event(pv, v1.EventTypeWarning, ReasonVolumeDeleteRefused, message)
	}
	return &waitError{Reason: message, For: lookAgain}
}

// deleteIt deletes the volume; done is false where it was left alone.
func (ctrl *ProvisionController) deleteIt(ctx context.Context, pv *v1.PersistentVolume) (done bool, err error) {
	began := ctrl.clock.Now()
	by, err := ctrl.attached(pv)
	if err == nil && by != "" {
		err = &InUseError{Reason: by}
	}
	if err == nil {
		err = ctrl.deleteAsset(ctx, pv)
	}
	var ignored *IgnoredError
	var inUse *InUseError
	switch {
	case err == nil:
		ctrl.ops.setDeleted(pv.UID, false)
		ctrl.metrics.deleted(pv, ctrl.clock.Since(began))
		klog.FromContext(ctx).Info("Deleted the volume")
		ctrl.onChange(pv)
		return true, nil
	case errors.As(err, &ignored):
		klog.FromContext(ctx).V(2).Info("The volume is not deleted here", "reason", ignored.Reason)
		return false, nil
	case errors.As(err, &inUse):
		return false, ctrl.waitsForDetach(pv, inUse.Reason)
	default:
		ctrl.metrics.deleteFailed(pv)
		ctrl.recorder.Event(pv, v1.EventTypeWarning, ReasonVolumeFailedDelete, err.Error())
		return false, fmt.Errorf("deleting the volume of PersistentVolume %s: %w", pv.Name, err)
	}
}

// waitsForDetach tells why a volume is not deleted yet.
func (ctrl *ProvisionController) waitsForDetach(pv *v1.PersistentVolume, by string) error {
	if ctrl.told.news(pv.UID, by, ctrl.clock.Now()) {
		ctrl.recorder.Event(pv, v1.EventTypeNormal, ReasonVolumeDelete, "The volume is deleted once it is detached: "+by)
	}
	return &waitError{Reason: (&InUseError{Reason: by}).Error(), For: lookAgain}
}

// deleteAsset calls the provisioner in the best way that it has.
func (ctrl *ProvisionController) deleteAsset(ctx context.Context, pv *v1.PersistentVolume) error {
	if d, ok := ctrl.provisioner.(ContextDeleter); ok {
		return d.DeleteExt(ctx, pv)
	}
	return ctrl.provisioner.Delete(pv)
}

// deletePV takes our finalizer off and deletes the object. In this order: once it
// is Terminating, others take their finalizers off at the same time as we.
func (ctrl *ProvisionController) deletePV(ctx context.Context, pv *v1.PersistentVolume) error {
	if hasFinalizer(pv) {
		if err := ctrl.takeFinalizer(ctx, pv); err != nil {
			return err
		}
	}
	if pv.DeletionTimestamp != nil {
		ctrl.ops.setDeleted(pv.UID, true)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ctrl.timeout)
	defer cancel()
	err := ctrl.client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID)))
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		err = fmt.Errorf("deleting PersistentVolume %s, whose volume is deleted: %w", pv.Name, allow(err, "delete of persistentvolumes"))
		ctrl.recorder.Event(pv, v1.EventTypeWarning, ReasonVolumeFailedDelete, err.Error())
		return err
	}
	ctrl.ops.setDeleted(pv.UID, true)
	return nil
}
