package kri

import (
	"context"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// NodeProvider describes the node that an agent registers and keeps alive.
type NodeProvider interface {
	// Ping reports whether the node is alive. It is called before every renewal
	// of the node's Lease and should be cheap; while it fails or hangs, the
	// Lease is not renewed.
	Ping(context.Context) error

	// ConfigureNode returns the Node object to register under the given name. The agent adds no
	// labels or capacity, and the scheduler needs Status.Allocatable, including pods.
	ConfigureNode(context.Context, string) *v1.Node

	// RefreshNodeStatus brings nodeStatus up to date in place. It reports
	// whether anything but heartbeat times changed.
	RefreshNodeStatus(ctx context.Context, nodeStatus *v1.NodeStatus) bool

	// SetStatusUpdateCallback gives the function to call when the status of the
	// node has changed, outside the periodic refresh. Neither this method nor
	// cb may block its caller. Pass cb a Node with the new status, or nil to request a refresh.
	SetStatusUpdateCallback(ctx context.Context, cb func(*v1.Node))
}

// PodLifecycleHandler runs the pods that are bound to the node. The agent calls
// it with one worker per pod UID: SyncPod while the pod is wanted, KillPod until
// nothing runs any more, DeletePod for what is left. A UID that has been killed
// is never synced again.
type PodLifecycleHandler interface {
	// SyncPod makes what runs match pod. It may be called any number of times;
	// an error is logged and retried. To show a container's failure to start in the pod's
	// status, put it into reasonCache, which may be nil. The agent never passes a nil podStatus.
	SyncPod(ctx context.Context, pod *v1.Pod, podStatus *container.PodStatus, reasonCache *ReasonCache) error

	// KillPod stops the containers of a pod. gracePeriodOverride is in seconds
	// and replaces the pod's own grace period; nil leaves that in force. When
	// KillPod returns nil no container of the pod runs.
	KillPod(ctx context.Context, pod *v1.Pod, runningPod container.Pod, gracePeriodOverride *int64) error

	// DeletePod releases what a stopped pod still holds, above all its volumes.
	DeletePod(ctx context.Context, pod *v1.Pod) error

	// CleanupPods stops and removes the runningPods that are neither in pods (known to the API server) nor
	// in possiblyRunningPods (have a worker). The caller lists runningPods first, with GetPods, so that a
	// pod created meanwhile is never touched.
	CleanupPods(ctx context.Context, pods []*v1.Pod, runningPods []*container.Pod, possiblyRunningPods map[types.UID]sets.Empty) error

	// RefreshPodStatus adds to podStatus what only the provider knows.
	RefreshPodStatus(pod *v1.Pod, podStatus *v1.PodStatus)

	// GetPodStatus returns the state of the pod's containers, as observed. For an unknown pod it
	// returns nil or an empty status, not an error.
	GetPodStatus(ctx context.Context, pod *v1.Pod) (*container.PodStatus, error)

	// GetPods returns the pods with a running container. With all, it includes pods that have only a
	// volume or a directory left.
	GetPods(ctx context.Context, all bool) ([]*container.Pod, error)

	// Start makes the provider ready, taking over what an earlier process left
	// running. It returns once that is done.
	Start(ctx context.Context) error

	// Stop ends the provider's own activity. It stops no pod.
	Stop()
}

// PodProvider is what an agent needs to run pods.
type PodProvider interface {
	PodLifecycleHandler
}
