package agent_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// memory is a NodeProvider, and a PodProvider whose pods are only entries in a map.
type memory struct{ pods sync.Map }

func (*memory) Ping(context.Context) error                              { return nil }
func (*memory) RefreshNodeStatus(context.Context, *v1.NodeStatus) bool  { return false }
func (*memory) SetStatusUpdateCallback(context.Context, func(*v1.Node)) {}
func (*memory) Start(context.Context) error                             { return nil }
func (*memory) Stop()                                                   {}
func (*memory) RefreshPodStatus(*v1.Pod, *v1.PodStatus)                 {}
func (*memory) DeletePod(context.Context, *v1.Pod) error                { return nil }

func (*memory) ConfigureNode(_ context.Context, name string) *v1.Node {
	capacity := v1.ResourceList{v1.ResourcePods: resource.MustParse("110")}
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: v1.NodeStatus{Capacity: capacity, Allocatable: capacity}}
}

func (m *memory) SyncPod(_ context.Context, pod *v1.Pod, _ *container.PodStatus, _ *kri.ReasonCache) error {
	status := &container.PodStatus{ID: pod.UID}
	for _, c := range pod.Spec.InitContainers {
		status.ContainerStatuses = append(status.ContainerStatuses, &container.Status{Name: c.Name, State: container.StateExited})
	}
	for _, c := range pod.Spec.Containers {
		status.ContainerStatuses = append(status.ContainerStatuses, &container.Status{Name: c.Name, State: container.StateRunning})
	}
	m.pods.Store(pod.UID, status)
	return nil
}

func (m *memory) KillPod(_ context.Context, pod *v1.Pod, _ container.Pod, _ *int64) error {
	m.pods.Delete(pod.UID)
	return nil
}

func (m *memory) GetPodStatus(_ context.Context, pod *v1.Pod) (*container.PodStatus, error) {
	stored, _ := m.pods.Load(pod.UID)
	status, _ := stored.(*container.PodStatus)
	return status, nil
}

func (m *memory) GetPods(context.Context, bool) (pods []*container.Pod, _ error) {
	for _, status := range m.pods.Range {
		pods = append(pods, new(status.(*container.PodStatus).Running()))
	}
	return pods, nil
}

// CleanupPods has nothing to do: no pod outlives this process.
func (*memory) CleanupPods(context.Context, []*v1.Pod, []*container.Pod, map[types.UID]sets.Empty) error {
	return nil
}

func Example() {
	// A program takes its client from a kubeconfig, and gets its pods from the scheduler. The fake
	// clientset assigns no UIDs, and the agent identifies pods by UID.
	client := fake.NewClientset(&v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "1"},
		Spec:       v1.PodSpec{NodeName: "edge-1", Containers: []v1.Container{{Name: "server"}}},
	})
	provider := &memory{}
	node, err := agent.New(agent.Config{Name: "edge-1", Client: client, NodeProvider: provider, PodProvider: provider})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	pods, err := client.CoreV1().Pods("default").Watch(ctx, metav1.ListOptions{})
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		defer stop()
		for change := range pods.ResultChan() {
			if pod := change.Object.(*v1.Pod); pod.Status.Phase == v1.PodRunning {
				fmt.Println(pod.Name, "runs on", pod.Spec.NodeName)
				return
			}
		}
	}()
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: web runs on edge-1
}
