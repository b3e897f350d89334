package container

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// State is the state of a container.
type State string

// The states of a container.
const (
	StateCreated State = "created"
	StateRunning State = "running"
	StateExited  State = "exited"
	StateUnknown State = "unknown"
)

// Container is a container that a provider knows.
type Container struct {
	// ID is unique over restarts, of the form <type>://<opaque>.
	ID    string
	Name  string
	Image string
	State State
}

// Pod is the provider's view of a pod, independent of the API server.
type Pod struct {
	ID         types.UID
	Name       string
	Namespace  string
	Containers []*Container
}

// Running reports whether any container of the pod runs.
func (p *Pod) Running() bool {
	return slices.ContainsFunc(p.Containers, func(c *Container) bool { return c.State == StateRunning })
}

// Status is the observed state of one container: its latest attempt.
type Status struct {
	ID         string
	Name       string
	Image      string
	State      State
	StartedAt  time.Time
	FinishedAt time.Time
	ExitCode   int
	// Signal is the signal that ended the container, 0 if none did.
	Signal int
	// RestartCount is the number of attempts before this one.
	RestartCount int
	Reason       string
	Message      string
	// NotReady is true for a running container whose readiness probe does not succeed.
	NotReady bool
}

// PodStatus is the observed state of a pod.
type PodStatus struct {
	ID                types.UID
	Name              string
	Namespace         string
	IPs               []string
	ContainerStatuses []*Status
	// NeedsSandbox is true until the pod's volumes have been mounted in this boot of the node. Its containers, if it
	// has any, are then those of an earlier boot.
	NeedsSandbox bool
}

// FindContainerStatus returns the status of the named container, nil if the
// container never ran.
func (s *PodStatus) FindContainerStatus(name string) *Status {
	if s == nil {
		return nil
	}
	for _, c := range s.ContainerStatuses {
		if c.Name == name {
			return c
		}
	}
	return nil
}

// Running returns the containers that run, as a Pod.
func (s *PodStatus) Running() Pod {
	pod := Pod{ID: s.ID, Name: s.Name, Namespace: s.Namespace}
	for _, c := range s.ContainerStatuses {
		if c.State == StateRunning {
			pod.Containers = append(pod.Containers, &Container{ID: c.ID, Name: c.Name, Image: c.Image, State: c.State})
		}
	}
	return pod
}
