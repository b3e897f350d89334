// Package volumehealth reads the health of volumes in the status of pods and claims. The pod's field is alpha, and may
// change with the next client-go, so no package in pkg/ may import this one.
package volumehealth

import (
	"slices"

	v1 "k8s.io/api/core/v1"
)

// IsReported reports whether the kubelet has written the health of one of the pod's volumes, good or bad.
func IsReported(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.VolumeStatuses, func(s v1.PodVolumeStatus) bool { return s.HealthStatus != nil })
}

// Faults returns the conditions of a volume's health other than Healthy. The status may be nil.
func Faults(status *v1.VolumeHealthStatus) []v1.VolumeHealthCondition {
	if status == nil {
		return nil
	}

	isHealthy := func(c v1.VolumeHealthCondition) bool { return c.Status == v1.VolumeHealthHealthy }
	return slices.DeleteFunc(slices.Clone(status.HealthConditions), isHealthy)
}
