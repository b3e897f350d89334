package move

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// A ReplicaSet creates a successor as soon as its pod is deleted. If the pod writes a ReadWriteOnce share, nothing makes
// that successor wait, and both write until the old pod has stopped. So such a pod is not deleted, but given an
// activeDeadlineSeconds that has passed. Its kubelet reports it as Failed only once no container runs, and the
// ReplicaSet replaces it only then (ADR 76).

// StopDeadline is the activeDeadlineSeconds that stops a pod. The API server refuses 0, and any value in the template of
// a ReplicaSet.
const StopDeadline int64 = 1

// MustStopFirst reports whether the deletion of a running pod would start a second writer, which StopDeadline avoids.
func (r Reader) MustStopFirst(pod *v1.Pod) bool { return IsReplica(pod) && r.AdmitsSecondWriter(pod) }

// WritesUntilStopped is MustStopFirst for a pod that may write now, and has no successor yet.
func (r Reader) WritesUntilStopped(pod *v1.Pod) bool {
	return !kube.Finished(pod) && !WaitsForMounts(pod) && pod.DeletionTimestamp == nil && r.MustStopFirst(pod)
}

// StopPatch is the merge patch that makes the kubelet stop a pod. The API server refuses it if the pod has another UID.
func StopPatch(pod *v1.Pod) map[string]any {
	return map[string]any{
		"metadata": map[string]any{"uid": pod.UID},
		"spec":     map[string]any{"activeDeadlineSeconds": StopDeadline},
	}
}

// HasStopDeadline reports whether a pod has been asked to stop in that way.
func HasStopDeadline(pod *v1.Pod) bool {
	return IsReplica(pod) && ptr.Deref(pod.Spec.ActiveDeadlineSeconds, 0) == StopDeadline
}

// IsStopping reports whether a pod has been asked to stop in any way.
func IsStopping(pod *v1.Pod) bool { return pod.DeletionTimestamp != nil || HasStopDeadline(pod) }

// IsReplica reports whether a pod's controller replaces it when it is deleted, and when it has failed.
func IsReplica(pod *v1.Pod) bool {
	return IsOwnedBy(pod, "ReplicaSet") || IsOwnedBy(pod, "ReplicationController")
}

// FindUndrainable returns the first of a node's pods that a drain would replace while it may still write, or zero.
func (r Reader) FindUndrainable(pods []*v1.Pod) (first types.NamespacedName) {
	for _, pod := range pods {
		if r.WritesUntilStopped(pod) && (first.Name == "" || PodName(pod) < first.String()) {
			first = types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
		}
	}
	return first
}
