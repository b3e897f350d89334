package provisioner

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
)

// save creates the PersistentVolume of an operation in phase unsaved. While the claim waits for the
// volume, a failure to save is retried.
func (ctrl *ProvisionController) save(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	op := ctrl.claimRecords.get(claim.UID).operation
	pv := op.pv

	if op.maybeSaved {
		// Read first. A server that rejects the request would not answer AlreadyExists, and a volume that
		// has a PersistentVolume would seem to have none.
		existing, err := ctrl.livePV(ctx, pv.Name)
		if err != nil {
			return err
		}
		if existing != nil {
			return ctrl.handleExisting(ctx, claim, pv, existing)
		}
	}

	// The PersistentVolume of an abandoned claim is Released at once. With the policy Delete, that
	// would destroy any older data in the volume.
	gone, err := ctrl.abandoned(ctx, claim, pv)
	var keep string
	if gone {
		keep, err = ctrl.keepReason(ctx, claim, pv)
	}
	if err != nil {
		return fmt.Errorf("%w; volume %s exists, and saving its PersistentVolume will be retried", err, pv.Name)
	}

	pv = pv.DeepCopy()
	if keep != "" {
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
	}

	if ctrl.rules.finalizer && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete && !hasFinalizer(pv) {
		pv.Finalizers = append(pv.Finalizers, Finalizer)
	}
	if ctrl.csiVolume(pv) != nil {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, AnnotationClaimed, claimedValue(ctrl.clock.Now()))
	}

	bounded, cancel := context.WithTimeout(ctx, ctrl.timeout)
	defer cancel()
	created, err := ctrl.client.CoreV1().PersistentVolumes().Create(bounded, pv, metav1.CreateOptions{})
	switch {
	case err == nil:
		ctrl.correctClaimed(ctx, created)
		if keep != "" {
			ctrl.reportKept(created, keep)
		}
		return ctrl.handleSaved(ctx, claim, pv)
	case apierrors.IsAlreadyExists(err):
		return ctrl.handleAlreadyExists(ctx, claim, pv)
	case gone && rejected(err):
		return ctrl.handleRejected(ctx, claim, op.pv, err)
	default:
		// After a timeout, for example, the API server may have stored the object nevertheless.
		if !rejected(err) {
			ctrl.claimRecords.update(claim.UID, func(r *claimRecord) { r.maybeSaved = true })
		}
		err = fmt.Errorf("saving PersistentVolume %s: %w; the volume exists, and saving will be retried", pv.Name, withPermissionHint(err, "create of persistentvolumes, or what the policy forbids"))
		ctrl.recorder.Eventf(claim, v1.EventTypeWarning, ReasonProvisioningFailed, "Error creating provisioned PV object for claim %s/%s: %v", claim.Namespace, claim.Name, err)
		return err
	}
}

// rejected reports whether the API server has definitely refused an object.
func rejected(err error) bool {
	return apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) || apierrors.IsForbidden(err) || apierrors.IsRequestEntityTooLargeError(err)
}

// abandoned reports whether the claim, as it is now, has no use for pv. It reads the claim from the
// API server if it is not cached, or if a stale cache could get older data deleted.
func (ctrl *ProvisionController) abandoned(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) (gone bool, err error) {
	current := ctrl.cachedClaim(claim.UID)
	if current == nil || ctrl.endangersOlderData(claim, pv) {
		current, err = ctrl.liveClaim(ctx, claim)
		if err != nil {
			return false, err
		}
	}
	return isAbandoned(current, pv.Name), nil
}

// endangersOlderData reports whether the PersistentVolume has the policy Delete, although its volume
// may be older than the claim.
func (ctrl *ProvisionController) endangersOlderData(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete && ctrl.requestKeepReason(claim, pv) != ""
}

// handleSaved reports the success and finishes the operation.
func (ctrl *ProvisionController) handleSaved(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) error {
	ctrl.recorder.Eventf(claim, v1.EventTypeNormal, ReasonProvisioned, "Successfully provisioned volume %s", pv.Name)
	klog.FromContext(ctx).Info("Provisioned", "persistentVolume", pv.Name)
	ctrl.onChange(pv)
	return ctrl.finish(claim, pv.Name)
}

// finish ends an operation whose PersistentVolume was saved. An inherited operation first waits for
// late calls of the previous leader, which could recreate the volume after its deletion.
func (ctrl *ProvisionController) finish(claim *v1.PersistentVolumeClaim, pvName string) error {
	if ctrl.claimRecords.get(claim.UID).inherited && ctrl.lateCallWindow() > 0 {
		ctrl.setPhase(claim, awaitingLateCalls, nil)
		return waitForLateCalls(ctrl.lateCallWindow())
	}

	ctrl.claimRecords.update(claim.UID, func(r *claimRecord) {
		r.savedAs = pvName
		r.provisionFailures = 0
	})

	// If the claim is already bound or deleted, no further event may clear savedAs.
	if cached := ctrl.cachedClaim(claim.UID); cached == nil || cached.Spec.VolumeName != "" {
		ctrl.forgetSaved(claim.UID)
	}

	ctrl.resolve(claim.UID)
	return nil
}

// handleAlreadyExists reads the existing PersistentVolume. It is ours if a response was lost.
func (ctrl *ProvisionController) handleAlreadyExists(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) error {
	existing, err := ctrl.livePV(ctx, pv.Name)
	switch {
	case err != nil:
		return err
	case existing == nil:
		return fmt.Errorf("PersistentVolume %s existed a moment ago and does not any more", pv.Name)
	default:
		return ctrl.handleExisting(ctx, claim, pv, existing)
	}
}

// handleRejected handles the rejected PersistentVolume of an abandoned claim. The API server
// rejects a request before it checks for an existing object, so an earlier attempt may have
// succeeded, and the volume may have been used since.
func (ctrl *ProvisionController) handleRejected(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, reason error) error {
	existing, err := ctrl.livePV(ctx, pv.Name)
	switch {
	case err != nil:
		return fmt.Errorf("%w; looking for an earlier PersistentVolume %s: %w", reason, pv.Name, err)
	case existing == nil:
		return ctrl.leave(ctx, claim, pv, fmt.Errorf("saving PersistentVolume %s: %w", pv.Name, reason))
	default:
		return ctrl.handleExisting(ctx, claim, pv, existing)
	}
}

// handleExisting decides what happens to a new volume when the name of its PersistentVolume is in
// use.
func (ctrl *ProvisionController) handleExisting(ctx context.Context, claim *v1.PersistentVolumeClaim, pv, existing *v1.PersistentVolume) error {
	switch {
	case ctrl.sameVolume(existing, pv) && claimedBy(existing, claim):
		// An earlier attempt has saved it. Both checks are needed: with another volume, ours would leak,
		// and with another claim, this one would never be bound.
		return ctrl.handleSaved(ctx, claim, pv)
	case ctrl.sameVolume(existing, pv):
		// The volume has a PersistentVolume, though not for this claim.
		ctrl.resolve(claim.UID)
		return ctrl.reportFailure(claim, fmt.Errorf("PersistentVolume %s exists already and names the same volume for another claim", pv.Name))
	default:
		return ctrl.leave(ctx, claim, pv, fmt.Errorf("PersistentVolume %s exists already with another source, which may still be the same volume", pv.Name))
	}
}

// sameVolume reports whether existing refers to the volume of pv. Only CSI sources have a handle.
// The API server adds defaults to other sources, so they may differ; one that we provisioned under
// this name counts as the same.
func (ctrl *ProvisionController) sameVolume(existing, pv *v1.PersistentVolume) bool {
	if existing.Spec.CSI != nil && pv.Spec.CSI != nil {
		return csiName(existing.Spec.CSI) == csiName(pv.Spec.CSI)
	}
	return ctrl.rules.ours(existing.Annotations[AnnotationProvisionedBy]) ||
		equality.Semantic.DeepEqual(existing.Spec.PersistentVolumeSource, pv.Spec.PersistentVolumeSource)
}
