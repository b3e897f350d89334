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

// nextSize returns the size to ask the driver for, or false if the claim needs no expansion or waits for the kubelet.
// ended means that the call that the status records is known not to be running.
func nextSize(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, ended, nodeOnly bool) (resource.Quantity, bool) {
	request := *claim.Spec.Resources.Requests.Storage()
	capacity := *claim.Status.Capacity.Storage()
	if request.Cmp(capacity) <= 0 {
		return request, false
	}

	// allocated is the size of the last expansion that has begun. The step alone does not show whether that is
	// unfinished: a kubelet without RecoverVolumeExpansionFailure finishes an expansion, but leaves its step behind.
	allocated := *claim.Status.AllocatedResources.Storage()
	unfinished := allocated.Cmp(capacity) > 0
	step := resizeStatus(claim)

	// The call may still take effect. With a lower size in the status, the volume would then outgrow its quota.
	if step == v1.PersistentVolumeClaimControllerResizeInProgress && unfinished && !ended {
		return allocated, true
	}

	// The kubelet finishes this expansion before another begins. The driver is needed only if the PersistentVolume lags.
	pvSize := *pv.Spec.Capacity.Storage()
	awaitsKubelet := step == v1.PersistentVolumeClaimNodeResizePending || step == v1.PersistentVolumeClaimNodeResizeInProgress
	if awaitsKubelet && unfinished {
		return allocated, pvSize.Cmp(allocated) < 0
	}

	// The driver has already grown the volume, which cannot shrink. With nodeOnly it has not, so the size may change.
	refusedByNode := step == v1.PersistentVolumeClaimNodeResizeInfeasible && unfinished
	loweredTooLate := allocated.Cmp(request) > 0 && pvSize.Cmp(allocated) >= 0
	hasGrown := refusedByNode || loweredTooLate
	if hasGrown && !nodeOnly {
		return allocated, true
	}

	// The API server of Kubernetes 1.31 drops the step. Then only the condition shows that the claim waits for the kubelet.
	if step == "" && pvSize.Cmp(request) >= 0 && findCondition(claim, v1.PersistentVolumeClaimFileSystemResizePending) != nil {
		return request, false
	}
	return request, true
}

// Values of the argument ended of nextClass.
const afterTheCall, duringTheCall = true, false

// nextClass returns the VolumeAttributesClass to apply, or "". ended is as for nextSize.
func nextClass(claim *v1.PersistentVolumeClaim, ended bool) string {
	wanted := ptr.Deref(claim.Spec.VolumeAttributesClassName, "")
	recorded := claim.Status.ModifyVolumeStatus

	switch {
	case modifying(claim) && !ended:
		// The call may still take effect, and would then undo a call with another class.
		return recorded.TargetVolumeAttributesClassName
	case modifying(claim) && wanted == "":
		// The volume may be partly modified, and the claim names no class to go back to.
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
