package podstate

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// ReportsLostVolume reports whether the pod's own status has an inaccessible volume.
func ReportsLostVolume(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.VolumeStatuses, func(entry v1.PodVolumeStatus) bool {
		return slices.ContainsFunc(volumehealth.Faults(entry.HealthStatus), func(c v1.VolumeHealthCondition) bool { return c.Status == v1.VolumeHealthInaccessible })
	})
}

// HasEphemeralVolume reports whether a pod has a claim that is deleted with it.
func HasEphemeralVolume(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(vol v1.Volume) bool { return vol.Ephemeral != nil })
}

// MayLackObject reports whether a kubelet is trying to mount the volumes of a pod.
func MayLackObject(pod *v1.Pod) bool { return pod.Spec.NodeName != "" && move.WaitsForMounts(pod) }

// ClaimNames returns the names of a pod's claims, sorted.
func ClaimNames(pod *v1.Pod) []string { return slices.Sorted(maps.Values(kube.ClaimNames(pod))) }
