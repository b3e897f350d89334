package podstate

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// FirstReportWithin is how soon a kubelet reports a pod that is new to it, or that a reboot has stopped.
const FirstReportWithin = 5 * time.Second

// WasNeverReady reports whether a pod that is not Ready has been so since its kubelet first reported it.
func WasNeverReady(pod *v1.Pod) bool {
	startedAt := ptr.Deref(pod.Status.StartTime, pod.CreationTimestamp).Time
	passesProbes := move.PassesProbes(pod) && !hasUnreadyInitContainer(pod)
	return !passesProbes && move.ReadyChangedAt(pod).Sub(startedAt) < FirstReportWithin
}

// WasReadyUntilStopped reports whether a pod lost its readiness because a container ended, as it does when its machine
// shuts down, and that container has not ended again.
func WasReadyUntilStopped(pod *v1.Pod) bool {
	unreadyAt := kube.ConditionOf(pod, v1.ContainersReady).LastTransitionTime
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool {
		ended := lastEndOf(&s)
		return ended != nil && ended.FinishedAt.Sub(unreadyAt.Time).Abs() < move.StopsWithin
	})
}

// IsAsWell reports whether a pod has reached a state. If the state is unknown, it was Ready.
func IsAsWell(pod *v1.Pod, before status.PodState) bool {
	switch before {
	case status.PodScheduled:
		return pod.Spec.NodeName != ""
	case status.PodStarted:
		hasStarted := !move.WaitsForMounts(pod) && WaitingSince(pod).IsZero()
		return move.IsReady(pod) || hasStarted
	default:
		return move.IsReady(pod)
	}
}

// HasClosedGate reports whether a readiness gate keeps a pod from being Ready.
func HasClosedGate(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.ReadinessGates, func(gate v1.PodReadinessGate) bool {
		return kube.ConditionOf(pod, gate.ConditionType).Status != v1.ConditionTrue
	})
}

// hasUnreadyInitContainer reports whether an init container has not completed or, as a sidecar, is not ready.
func hasUnreadyInitContainer(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.InitContainerStatuses, func(s v1.ContainerStatus) bool { return !s.Ready })
}
