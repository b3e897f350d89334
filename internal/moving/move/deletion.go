package move

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// AwaitsKubelet reports whether a pod is being deleted, and more than its finalizers keep it.
func AwaitsKubelet(pod *v1.Pod) bool {
	return pod.DeletionTimestamp != nil && ptr.Deref(pod.DeletionGracePeriodSeconds, 0) > 0
}

// IsForced reports whether a pod was deleted without grace. It has left its node: only finalizers keep the object, and
// no kubelet starts it.
func IsForced(pod *v1.Pod) bool {
	return pod.DeletionTimestamp != nil && ptr.Deref(pod.DeletionGracePeriodSeconds, 1) == 0
}
