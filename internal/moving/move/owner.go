package move

import (
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// IsOwnedBy reports whether the pod's controller is of a kind.
func IsOwnedBy(pod *v1.Pod, kind string) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind == kind
}

// Replica is a pod's place in its StatefulSet.
type Replica struct {
	Set     types.UID
	Ordinal int
}

// ReplicaOf returns zero for a pod that is not of a StatefulSet.
func ReplicaOf(pod *v1.Pod) Replica {
	if !IsOwnedBy(pod, "StatefulSet") {
		return Replica{}
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, owner.Name+"-"))
	if err != nil {
		return Replica{}
	}
	return Replica{Set: owner.UID, Ordinal: ordinal}
}

// RootOwner returns the topmost of some pods that owns a pod, directly or not, or nil.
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
