package move

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// IsOwnedBy reports whether the pod's controller is of a kind.
func IsOwnedBy(pod *v1.Pod, kind string) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind == kind
}

// RootOwner returns the topmost of some pods that owns a pod, directly or through others, or nil.
func RootOwner(pod *v1.Pod, pods map[types.UID]*v1.Pod) (root *v1.Pod) {
	for range len(pods) {
		i := slices.IndexFunc(pod.OwnerReferences, func(ref metav1.OwnerReference) bool {
			return ref.Kind == "Pod" && pods[ref.UID] != nil && pods[ref.UID].Namespace == pod.Namespace
		})
		if i < 0 {
			return root
		}

		root = pods[pod.OwnerReferences[i].UID]
		pod = root
	}
	return nil // the references form a cycle
}
