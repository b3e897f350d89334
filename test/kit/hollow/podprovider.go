package hollow

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// podProvider implements kri.PodProvider.
type podProvider struct {
	node *Node

	mu   sync.Mutex
	pods map[types.UID]pod
	// inherited were in use when the node started; reported are what the API server has.
	inherited, reported []v1.UniqueVolumeName
}

// pod is the state of a hollow pod. Its containers start together and run until it is killed.
type pod struct {
	volumes          []v1.UniqueVolumeName
	started, stopped time.Time
}

func (*podProvider) Start(context.Context) error             { return nil }
func (*podProvider) Stop()                                   {}
func (*podProvider) RefreshPodStatus(*v1.Pod, *v1.PodStatus) {}

// GetPods finds nothing: no pod outlives its worker in the agent.
func (*podProvider) GetPods(context.Context, bool) ([]*container.Pod, error) { return nil, nil }

func (p *podProvider) SyncPod(ctx context.Context, object *v1.Pod, _ *container.PodStatus, _ *kri.ReasonCache) error {
	volumes, err := p.volumesOf(object)
	if err != nil {
		return err
	}
	p.update(object, func(pod *pod) { pod.volumes = volumes })
	if !p.get(object).started.IsZero() {
		return nil
	}
	if err := p.report(ctx); err != nil {
		return err
	}
	if err := p.awaitAttached(ctx, volumes); err != nil {
		return err
	}
	p.update(object, func(pod *pod) { pod.started = time.Now() })
	return nil
}

func (p *podProvider) KillPod(_ context.Context, object *v1.Pod, _ container.Pod, _ *int64) error {
	p.update(object, func(pod *pod) { pod.stopped = time.Now() })
	return nil
}

func (p *podProvider) DeletePod(ctx context.Context, object *v1.Pod) error {
	p.mu.Lock()
	delete(p.pods, object.UID)
	p.mu.Unlock()
	return p.report(ctx)
}

// CleanupPods forgets the inherited volumes once those of all running pods are known.
func (p *podProvider) CleanupPods(ctx context.Context, objects []*v1.Pod, _ []*container.Pod, _ map[types.UID]sets.Empty) error {
	p.mu.Lock()
	if !slices.ContainsFunc(objects, func(object *v1.Pod) bool {
		_, known := p.pods[object.UID]
		return !known && object.Status.Phase == v1.PodRunning
	}) {
		p.inherited = nil
	}
	p.mu.Unlock()
	return p.report(ctx)
}

func (p *podProvider) GetPodStatus(_ context.Context, object *v1.Pod) (*container.PodStatus, error) {
	pod, status := p.get(object), &container.PodStatus{ID: object.UID, Name: object.Name, Namespace: object.Namespace}
	if pod.started.IsZero() {
		return status, nil
	}
	add := func(containers []v1.Container, finished time.Time) {
		state := container.StateExited
		if finished.IsZero() {
			state = container.StateRunning
		}
		for _, c := range containers {
			status.ContainerStatuses = append(status.ContainerStatuses, &container.Status{
				ID: "hollow://" + string(object.UID) + "/" + c.Name, Name: c.Name, State: state, StartedAt: pod.started, FinishedAt: finished,
			})
		}
	}
	add(object.Spec.InitContainers, pod.started)
	add(object.Spec.Containers, pod.stopped)
	return status, nil
}

// get returns a pod as it is known here, or else as an earlier run has reported it.
func (p *podProvider) get(object *v1.Pod) pod {
	p.mu.Lock()
	defer p.mu.Unlock()
	pod, known := p.pods[object.UID]
	if statuses := object.Status.ContainerStatuses; !known && len(statuses) > 0 && statuses[0].State.Running != nil {
		pod.started = statuses[0].State.Running.StartedAt.Time
	}
	return pod
}

// update changes a pod. The agent never works on one pod twice at a time.
func (p *podProvider) update(object *v1.Pod, change func(*pod)) {
	pod := p.get(object)
	change(&pod)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pods[object.UID] = pod
}

func (p *podProvider) volumesOf(object *v1.Pod) (volumes []v1.UniqueVolumeName, _ error) {
	cfg := &p.node.cfg
	for _, name := range kube.ClaimNames(object) {
		claim, err := cfg.Claims.PersistentVolumeClaims(object.Namespace).Get(name)
		if err != nil {
			return nil, fmt.Errorf("finding the pod's volumes: %w", err)
		}
		pv, err := cfg.Volumes.Get(claim.Spec.VolumeName)
		if err != nil {
			return nil, fmt.Errorf("finding the volume of claim %s: %w", name, err)
		}
		if source := kube.CSISource(pv); source != nil && source.Driver == cfg.Driver {
			volumes = append(volumes, volume.UniqueName(source.Driver, volume.Handle(source.VolumeHandle)))
		}
	}
	return volumes, nil
}

func (p *podProvider) awaitAttached(ctx context.Context, volumes []v1.UniqueVolumeName) error {
	for {
		node, changed := p.node.agent.Node()
		missing := sets.New(volumes...)
		if node != nil {
			for _, attached := range node.Status.VolumesAttached {
				missing.Delete(attached.Name)
			}
		}
		if len(missing) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("waiting until %v are attached: %w", sets.List(missing), context.Cause(ctx))
		}
	}
}

func (p *podProvider) inUse() []v1.UniqueVolumeName {
	p.mu.Lock()
	defer p.mu.Unlock()
	volumes := sets.New(p.inherited...)
	for _, pod := range p.pods {
		volumes.Insert(pod.volumes...)
	}
	return sets.List(volumes)
}

// report returns when the API server has the volumes in use.
func (p *podProvider) report(ctx context.Context) error {
	inUse := p.inUse()
	p.mu.Lock()
	current := slices.Equal(inUse, p.reported)
	p.mu.Unlock()
	if current {
		return nil
	}
	return p.node.agent.ReportNode(ctx)
}

func (p *podProvider) acknowledge(status *v1.NodeStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reported = status.VolumesInUse
}
