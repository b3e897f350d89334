package podstate

import (
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// IsOverdueToStop reports whether a deleted pod should be gone by now.
func IsOverdueToStop(pod *v1.Pod, now time.Time) bool {
	return pod.DeletionTimestamp != nil && now.Sub(StoppedAt(pod)) >= move.StopsWithin
}

// StoppedAt returns the end of a deleted pod's grace period, or the end of its last container if that is later. The
// kubelet's final deletion has no grace period, and so moves the deletion timestamp back.
func StoppedAt(pod *v1.Pod) time.Time {
	at := pod.DeletionTimestamp.Time
	for _, container := range pod.Status.ContainerStatuses {
		if ended := container.State.Terminated; ended != nil {
			at = move.Latest(at, ended.FinishedAt.Time)
		}
	}
	return at
}

// IsActive reports whether a pod is neither finished nor being deleted.
func IsActive(pod *v1.Pod) bool { return pod.DeletionTimestamp == nil && !kube.Finished(pod) }
