// Package podstate reads from one pod who owns it, how far it has come in starting or stopping, and since when. It knows
// no other object, and has no clock.
package podstate

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// reasonStartError is the reason with which a container ends if the runtime could not start its program.
const reasonStartError = "StartError"

// WaitingSince returns since when a pod has waited for a node, a mount, its sandbox or the start of a container. It is
// zero once the node has done its part. What fails after that is the pod's own spec or program.
func WaitingSince(pod *v1.Pod) time.Time {
	sandbox := kube.ConditionOf(pod, v1.PodReadyToStartContainers)
	since := move.Latest(pod.CreationTimestamp.Time, kube.ConditionOf(pod, v1.PodScheduled).LastTransitionTime.Time)
	if pod.Status.Phase == v1.PodPending && sandbox.Status != v1.ConditionTrue {
		return since // by the clocks of the control plane
	}

	since = move.Latest(since, sandbox.LastTransitionTime.Time)
	if sandbox.Status == v1.ConditionFalse {
		return since
	}
	if nextContainer(pod) == nil || HasSpecError(pod) {
		return time.Time{}
	}

	// The time in which a program ran was no wait.
	for _, container := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if ended := lastEndOf(&container); ended != nil && ended.Reason != reasonStartError {
			since = move.Latest(since, ended.FinishedAt.Time)
		}
	}
	return move.Latest(since, move.ReadyChangedAt(pod))
}

// nextContainer returns the container that the kubelet has yet to start, or nil if it waits only for a program.
func nextContainer(pod *v1.Pod) *v1.ContainerStatus {
	for i := range pod.Status.InitContainerStatuses {
		container := &pod.Status.InitContainerStatuses[i]
		if isUnstarted(container) {
			return container
		}
		if !container.Ready {
			return nil // All later containers wait for its program.
		}
	}

	for i := range pod.Status.ContainerStatuses {
		if container := &pod.Status.ContainerStatuses[i]; isUnstarted(container) {
			return container
		}
	}
	return nil
}

// isUnstarted reports whether a container waits for the kubelet or the runtime, and not just for its next attempt after
// a crash.
func isUnstarted(container *v1.ContainerStatus) bool {
	if container.State.Running != nil {
		return false
	}
	if ended := lastEndOf(container); ended != nil && ended.Reason == reasonStartError {
		return true
	}
	return container.State.Waiting != nil && container.State.Waiting.Reason != "CrashLoopBackOff"
}

func lastEndOf(container *v1.ContainerStatus) *v1.ContainerStateTerminated {
	return cmp.Or(container.State.Terminated, container.LastTerminationState.Terminated)
}
