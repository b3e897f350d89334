// Package podhealth writes and reads the volume health in a pod's status as a kubelet does.
package podhealth

import (
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Entry returns the status of a volume that has had these faults since a time. Without faults, the volume is Healthy.
func Entry(volume string, since time.Time, faults ...v1.VolumeHealthCondition) v1.PodVolumeStatus {
	conditions := faults
	if len(faults) == 0 {
		conditions = []v1.VolumeHealthCondition{{Status: v1.VolumeHealthHealthy, Reason: "VolumeHealthy", Message: "Volume is healthy"}}
	}
	return v1.PodVolumeStatus{Name: volume, HealthStatus: &v1.VolumeHealthStatus{HealthConditions: conditions, LastTransitionTime: metav1.NewTime(since)}}
}

// Reports reports whether one of the pod's volumes has a condition with that status.
func Reports(pod *v1.Pod, status v1.VolumeHealthStatusType) bool {
	for _, entry := range pod.Status.VolumeStatuses {
		if entry.HealthStatus == nil {
			continue
		}
		for _, condition := range entry.HealthStatus.HealthConditions {
			if condition.Status == status {
				return true
			}
		}
	}
	return false
}
