package provisioner

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/unbound"
)

// requestKeepReason explains why the volume of an abandoned claim must not be deleted, judging only
// by its class, its request and its ID. It returns "" if these give no reason.
func (ctrl *ProvisionController) requestKeepReason(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) string {
	v := unbound.Volume{Name: pv.Name}
	class := ctrl.lastClass(claim)
	switch {
	case class != nil && policyOf(class) != v1.PersistentVolumeReclaimDelete:
		// The class may have been recreated with Retain since the volume was requested.
		return fmt.Sprintf("the reclaim policy is %s", policyOf(class))
	case pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete:
		return "it was found only by repeating an earlier request, and may have older data"
	case class != nil:
		v.Parameters = class.Parameters
	}

	// The volume may have been requested with other parameters than the class has now.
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

	// Some drivers derive the volume from the claim's name. Deleting it would then destroy the data of
	// a new claim of that name.
	successor, err := ctrl.liveClaimByName(ctx, claim.Namespace, claim.Name)
	if successor == nil || successor.UID == claim.UID {
		return "", err
	}
	return "a new claim of the same name may get the same volume", nil
}

// reportKept explains a PersistentVolume that only serves to name the volume of an abandoned claim.
func (ctrl *ProvisionController) reportKept(pv *v1.PersistentVolume, reason string) {
	ctrl.recorder.Eventf(pv, v1.EventTypeWarning, ReasonVolumeDeleteRefused,
		"The volume is not deleted, although its claim no longer needs it: %s. To keep the data, delete only PersistentVolume %s. "+
			"To delete the data, check that no other claim uses it, and set persistentVolumeReclaimPolicy to Delete", reason, pv.Name)
}

// leave gives up on a volume that cannot get a PersistentVolume, and names it in an event. The volume
// stays on the storage system, because only a Released PersistentVolume may cause a deletion.
func (ctrl *ProvisionController) leave(ctx context.Context, claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, reason error) error {
	unbound.ReportLeft(klog.FromContext(ctx), ctrl.recorder, claim, pv.Name, reason.Error())
	ctrl.countProvisionFailed(claim)
	ctrl.resolve(claim.UID)
	return reason
}
