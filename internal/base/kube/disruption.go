package kube

import (
	"slices"

	v1 "k8s.io/api/core/v1"
)

// DisruptedByMove is the reason of the DisruptionTarget condition that a move sets.
const DisruptedByMove = "DeletionByHASidecar"

// IsMarkedForDeletion reports whether a move has marked a pod as disrupted, which it does just before deleting it.
func IsMarkedForDeletion(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.DisruptionTarget && c.Reason == DisruptedByMove
	})
}
