package resizer

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// resizeStatus is the step that the claim's expansion has reached, or "".
func resizeStatus(claim *v1.PersistentVolumeClaim) v1.ClaimResourceStatus {
	return claim.Status.AllocatedResourceStatuses[v1.ResourceStorage]
}

// nextSize returns the size to ask for, or false if it is not the controller's turn. ended means that the call that
// the status records is known not to be running.
func nextSize(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, ended, nodeOnly bool) (resource.Quantity, bool) {
	request, capacity, pvSize := *claim.Spec.Resources.Requests.Storage(), *claim.Status.Capacity.Storage(), *pv.Spec.Capacity.Storage()
	allocated := *claim.Status.AllocatedResources.Storage()
	if request.Cmp(capacity) <= 0 {
		return request, false
	}
	// A kubelet without recovery finishes an expansion, but leaves its status behind.
	unfinished, lowered := allocated.Cmp(capacity) > 0, allocated.Cmp(request) > 0
	switch step := resizeStatus(claim); {
	case step == v1.PersistentVolumeClaimControllerResizeInProgress && unfinished && !ended:
		return allocated, true
	case step == v1.PersistentVolumeClaimNodeResizePending && unfinished, step == v1.PersistentVolumeClaimNodeResizeInProgress && unfinished:
		return allocated, pvSize.Cmp(allocated) < 0
	case !nodeOnly && unfinished && step == v1.PersistentVolumeClaimNodeResizeInfeasible, !nodeOnly && lowered && pvSize.Cmp(allocated) >= 0:
		return allocated, true // the volume has grown, and cannot shrink
	case step == "" && pvSize.Cmp(request) >= 0 && findCondition(claim, v1.PersistentVolumeClaimFileSystemResizePending) != nil:
		return request, false // the API server of Kubernetes 1.31 drops the step
	}
	return request, true
}

// nextClass returns the VolumeAttributesClass to apply, or "". ended is as for nextSize.
func nextClass(claim *v1.PersistentVolumeClaim, ended bool) string {
	wanted, recorded := ptr.Deref(claim.Spec.VolumeAttributesClassName, ""), claim.Status.ModifyVolumeStatus
	switch {
	case modifying(claim) && !ended, modifying(claim) && wanted == "":
		return recorded.TargetVolumeAttributesClassName
	case recorded == nil && wanted == ptr.Deref(claim.Status.CurrentVolumeAttributesClassName, ""):
		return ""
	}
	return wanted
}

func modifying(claim *v1.PersistentVolumeClaim) bool {
	recorded := claim.Status.ModifyVolumeStatus
	return recorded != nil && recorded.Status == v1.PersistentVolumeClaimModifyVolumeInProgress
}

// callEnded reports whether no call is running after one that has failed with err. before is what was known until then.
func callEnded(err error, before bool) bool {
	if volume.OutcomeOf(err) == volume.OutcomeRetry {
		return before // it was not sent
	}
	return csirequest.IsFinalAnswer(err)
}
