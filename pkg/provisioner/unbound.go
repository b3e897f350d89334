package provisioner

import (
	"context"
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/unbound"
)

// requestKeepReason is the part of keepReason that needs no request to the API server.
func (ctrl *ProvisionController) requestKeepReason(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) string {
	v := unbound.Volume{Name: pv.Name, Policy: pv.Spec.PersistentVolumeReclaimPolicy}
	if class := ctrl.lastClass(claim); class != nil {
		v.Parameters = class.Parameters
		if policyOf(class) != v1.PersistentVolumeReclaimDelete {
			v.Policy = policyOf(class) // the class may have been corrected since the request
		}
	}
	if keeper, ok := ctrl.provisioner.(ParameterKeeper); ok {
		v.Parameters = keeper.ParametersOf(claim.UID)
	}
	if src := ctrl.csiVolume(pv); src != nil {
		v.ID = src.VolumeHandle
	}
	return v.KeepReason()
}

// keepReason explains why a volume that its claim will never be bound to must not be deleted, or
// returns "".
func (ctrl *ProvisionController) keepReason(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) (string, error) {
	if reason := ctrl.requestKeepReason(claim, pv); reason != "" {
		return reason, nil
	}
	successor, err := ctrl.liveClaimByName(ctx, claim.Namespace, claim.Name)
	if successor == nil || successor.UID == claim.UID {
		return "", err
	}
	return fmt.Sprintf("a new claim %s/%s may get the same volume", claim.Namespace, claim.Name), nil
}

// reportKept explains a PersistentVolume that only serves to name the volume of an abandoned claim.
func (ctrl *ProvisionController) reportKept(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, reason string) {
	ctrl.recorder.Eventf(pv, v1.EventTypeWarning, ReasonVolumeDeleteRefused,
		"The volume is not deleted, although claim %s/%s no longer needs it: %s. To keep the data, delete only PersistentVolume %s. "+
			"To delete the data, check that no other claim uses it, and set persistentVolumeReclaimPolicy to Delete", claim.Namespace, claim.Name, reason, pv.Name)
}

// discard deletes a volume that will never get a PersistentVolume, unless it must be kept.
func (ctrl *ProvisionController) discard(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, reason error) error {
	if others := ctrl.pvsOfSameVolume(pv); len(others) > 0 {
		ctrl.resolve(claim.UID)
		return ctrl.reportFailure(claim, fmt.Errorf("%w; the new volume is that of PersistentVolume %s, and stays", reason, others[0].Name))
	}
	keep, err := ctrl.keepReason(ctx, claim, pv)
	if err != nil {
		return fmt.Errorf("%w; volume %s is not deleted: %w", reason, pv.Name, err)
	}
	if keep != "" {
		return ctrl.leave(ctx, claim, pv, fmt.Errorf("%w; the volume is not deleted: %s", reason, keep))
	}
	ctrl.claimRecords.update(claim.UID, func(r *claimRecord) { r.discardReason = reason })
	err = ctrl.callDelete(ctx, pv)
	var ignored *IgnoredError
	if err != nil && !errors.As(err, &ignored) {
		err = fmt.Errorf("%w; deleting the new volume: %w; will retry", reason, err)
		ctrl.recorder.Eventf(claim, v1.EventTypeWarning, ReasonCleanupFailed, "Error cleaning provisioned volume for claim %s/%s: %v", claim.Namespace, claim.Name, err)
		return err
	}
	ctrl.resolve(claim.UID)
	ctrl.onChange(pv)
	return ctrl.reportFailure(claim, fmt.Errorf("%w; the new volume was deleted", reason))
}

// leave ends the operation of a volume that can neither get a PersistentVolume nor be deleted.
func (ctrl *ProvisionController) leave(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, reason error) error {
	unbound.ReportLeft(klog.FromContext(ctx), ctrl.recorder, claim, pv.Name, reason.Error())
	ctrl.metrics.provisionFailed(claim)
	ctrl.resolve(claim.UID)
	return reason
}
