package move

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

const (
	// EvictionLag allows for the caches and the clock of kube-controller-manager.
	EvictionLag = 3 * time.Second
	// TaintEvictionReason is that of the condition DisruptionTarget on a pod which Kubernetes evicts for a taint.
	TaintEvictionReason = "DeletionByTaintManager"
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

// MayShareName reports whether a pod's successor may have its name. Kubernetes deletes by name, and could then hit the
// successor (ADR 42).
func MayShareName(pod *v1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner == nil || !slices.Contains([]string{"apps/v1/ReplicaSet", "apps/v1/DaemonSet", "batch/v1/Job"}, owner.APIVersion+"/"+owner.Kind)
}

// StopsWithin is how long after its grace period a deleted pod may remain before it counts as unable to stop.
const StopsWithin = 30 * time.Second

// DeletionTime returns when a terminating pod was first deleted. Services have sent it no new request since.
func DeletionTime(pod *v1.Pod) time.Time {
	return pod.DeletionTimestamp.Add(-time.Duration(ptr.Deref(pod.DeletionGracePeriodSeconds, 0)) * time.Second)
}

// WasEvictedSince reports whether the eviction that began at start is what made pod terminate.
func WasEvictedSince(pod *v1.Pod, start time.Time) bool {
	deleted := DeletionTime(pod)
	if start.Sub(deleted) > EvictionLag {
		return false
	}
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		byTaint := c.Type == v1.DisruptionTarget && c.Reason == TaintEvictionReason
		return byTaint && !deleted.Before(c.LastTransitionTime.Time)
	})
}
