package move

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// A successor passes three stages: HasStarted, Runs and IsReady. Each caller asks for the one that answers its question.

// HasStarted reports whether a pod has got its volumes, so that nothing of a failover is left to do for it.
func HasStarted(pod *v1.Pod) bool { return pod.Status.Phase == v1.PodRunning }

// WaitsForMounts reports whether a pod has no sandbox and runs nothing. The kubelet creates the sandbox once all volumes
// are mounted. After a reboot of its node, such a pod still has the phase Running.
func WaitsForMounts(pod *v1.Pod) bool {
	runs := func(s v1.ContainerStatus) bool { return s.State.Running != nil }
	if slices.ContainsFunc(pod.Status.ContainerStatuses, runs) || slices.ContainsFunc(pod.Status.InitContainerStatuses, runs) || kube.Finished(pod) {
		return false
	}

	if c := kube.ConditionOf(pod, v1.PodReadyToStartContainers); c.Type != "" {
		return c.Status != v1.ConditionTrue
	}
	return !HasStarted(pod)
}

// HasEverRun reports whether any container of a pod has run, even an init container before a reboot of its node.
func HasEverRun(pod *v1.Pod) bool {
	hasRun := func(s v1.ContainerStatus) bool {
		return s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil
	}
	return pod.Status.Phase != v1.PodPending || slices.ContainsFunc(pod.Status.InitContainerStatuses, hasRun)
}

// Runs reports whether all containers of a pod run, which shows that its storage works.
func Runs(pod *v1.Pod) bool {
	if !HasStarted(pod) || pod.DeletionTimestamp != nil {
		return false
	}
	return !slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running == nil })
}

// IsReady reports whether a pod serves, which ends its outage. A pod that ha-sidecar has only marked Ready does not.
func IsReady(pod *v1.Pod) bool {
	return kube.ConditionOf(pod, v1.PodReady).Status == v1.ConditionTrue && !kube.IsMarkedReady(pod)
}

// FailsProbes reports whether the kubelet has found a container not ready. Unlike IsReady, it does not change while the
// node is away.
func FailsProbes(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return !s.Ready })
}

// PassesProbes is the opposite of FailsProbes. Before the kubelet's first report, neither is true.
func PassesProbes(pod *v1.Pod) bool {
	return len(pod.Status.ContainerStatuses) > 0 && !FailsProbes(pod)
}

// ReadyChangedAt is when IsReady last changed, by another machine's clock. It is zero if the pod has no such condition.
func ReadyChangedAt(pod *v1.Pod) time.Time {
	return kube.ConditionOf(pod, v1.PodReady).LastTransitionTime.Time
}

// WaitsOnNode reports whether a pod has a node and has yet to start.
func WaitsOnNode(pod *v1.Pod) bool {
	return pod.Spec.NodeName != "" && pod.Status.Phase == v1.PodPending && pod.DeletionTimestamp == nil
}
