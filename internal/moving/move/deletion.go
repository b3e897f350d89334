package move

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// AwaitsKubelet reports whether a pod is being deleted, and more than its finalizers keep it.
func AwaitsKubelet(pod *v1.Pod) bool {
	return pod.DeletionTimestamp != nil && ptr.Deref(pod.DeletionGracePeriodSeconds, 0) > 0
}
