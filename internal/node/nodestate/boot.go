package nodestate

import (
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// BootSince returns about when a node has booted, if all its pods show that this was after a time. Otherwise it returns
// zero. A Node does not state that time, but only a boot ends the sandboxes of all pods, and keeps the pods.
func BootSince(pods []v1.Pod, since time.Time) (bootedAt time.Time) {
	for i := range pods {
		pod := &pods[i]
		ranBefore := pod.Status.Phase == v1.PodRunning && pod.CreationTimestamp.Time.Before(since)
		if !ranBefore {
			continue
		}

		changedAt := kube.ConditionOf(pod, v1.PodReadyToStartContainers).LastTransitionTime.Time
		if !changedAt.After(since) {
			return time.Time{}
		}
		if bootedAt.IsZero() || changedAt.Before(bootedAt) {
			bootedAt = changedAt
		}
	}
	return bootedAt
}

// BootReportedWithin is how long a new boot may renew the Lease before it reports its boot ID.
const BootReportedWithin = 30 * time.Second
