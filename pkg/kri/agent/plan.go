package agent

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// PodPlan is the next step for a pod that should run.
type PodPlan struct {
	// Start lists the containers to start now: one init container, or any
	// number of the others.
	Start []*v1.Container
	// Init is true when Start holds an init container.
	Init bool
	// Done is true when the pod has run to completion.
	Done bool
}

// PlanPod applies init container order and the restart policy to the observed status, for a provider's
// SyncPod. It is pure, and leaves restart backoff to the caller.
func PlanPod(pod *v1.Pod, status *container.PodStatus) PodPlan {
	for i := range pod.Spec.InitContainers {
		c := &pod.Spec.InitContainers[i]
		st := status.FindContainerStatus(c.Name)
		switch {
		case st == nil:
			return PodPlan{Start: []*v1.Container{c}, Init: true}
		case st.State != container.StateExited:
			return PodPlan{}
		case st.ExitCode == 0:
			continue
		case pod.Spec.RestartPolicy == v1.RestartPolicyNever:
			return PodPlan{Done: true}
		default:
			return PodPlan{Start: []*v1.Container{c}, Init: true}
		}
	}
	plan := PodPlan{Done: true}
	for i := range pod.Spec.Containers {
		c := &pod.Spec.Containers[i]
		st := status.FindContainerStatus(c.Name)
		switch {
		case st == nil || restartable(pod.Spec.RestartPolicy, st):
			plan.Start = append(plan.Start, c)
			plan.Done = false
		case st.State != container.StateExited:
			plan.Done = false
		}
	}
	return plan
}

// restartable reports whether a container has exited and should be restarted.
func restartable(policy v1.RestartPolicy, st *container.Status) bool {
	if st.State != container.StateExited {
		return false
	}
	switch policy {
	case v1.RestartPolicyNever:
		return false
	case v1.RestartPolicyOnFailure:
		return st.ExitCode != 0
	default:
		return true
	}
}
