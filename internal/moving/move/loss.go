package move

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// LossByDeletion describes why deleting a pod would itself be the loss, or returns "". ha-sidecar is never the first to
// delete such a pod, because the failure may end before Kubernetes gives up on it (ADR 69).
func LossByDeletion(pod *v1.Pod) string {
	hasNothingToLose := pod.DeletionTimestamp != nil || kube.Finished(pod)
	if hasNothingToLose || scopeOf("the pod", pod).value == scopeEnabled {
		return ""
	}

	if IsOwnedBy(pod, "Job") {
		return "the Job of pod " + PodName(pod) + " would count its deletion as a failure"
	}
	if slices.ContainsFunc(pod.Spec.Volumes, func(vol v1.Volume) bool { return vol.PersistentVolumeClaim != nil }) {
		return ""
	}
	return describeEphemeralVolume(pod)
}

// LossByTrial describes what a pod that may move would lose beyond a restart, or returns "". That is a fair price for
// a rescue, but not for finding out whether a move helps.
func LossByTrial(pod *v1.Pod) string {
	if policy := pod.Spec.RestartPolicy; policy == v1.RestartPolicyNever || policy == v1.RestartPolicyOnFailure {
		return "pod " + PodName(pod) + " runs to its end, as a VM does, and would lose its state"
	}
	return describeEphemeralVolume(pod)
}

func describeEphemeralVolume(pod *v1.Pod) string {
	for i := range pod.Spec.Volumes {
		if vol := &pod.Spec.Volumes[i]; vol.Ephemeral != nil {
			return "the ephemeral volume " + vol.Name + " would be deleted with pod " + PodName(pod)
		}
	}
	return ""
}
