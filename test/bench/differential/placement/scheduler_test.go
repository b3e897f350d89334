package placement

import (
	"context"
	"fmt"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	fwk "k8s.io/kube-scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler"
	schedulercache "k8s.io/kubernetes/pkg/scheduler/backend/cache"
	"k8s.io/kubernetes/pkg/scheduler/framework"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/names"
)

// theirs is a scheduler whose caches are filled by hand, and which schedules
// nothing.
type theirs struct {
	profile  framework.Framework
	snapshot *schedulercache.Snapshot
	informed informers.SharedInformerFactory
}

func newScheduler(ctx context.Context, t *testing.T) *theirs {
	t.Helper()
	client := fake.NewClientset()
	s := &theirs{informed: informers.NewSharedInformerFactory(client, 0)}
	made, err := scheduler.New(ctx, client, s.informed, nil, func(string) events.EventRecorderLogger { return nil },
		scheduler.WithParallelism(1))
	if err != nil {
		t.Fatal(err)
	}
	s.profile = made.Profiles[v1.DefaultSchedulerName]
	s.snapshot = s.profile.SnapshotSharedLister().(*schedulercache.Snapshot)
	return s
}

// fill replaces all that the scheduler knows but for nodes and pods.
func (s *theirs) fill(w *world) error {
	core, storage := s.informed.Core().V1(), s.informed.Storage().V1()
	for _, kind := range []struct {
		informer cache.SharedIndexInformer
		objects  []any
	}{
		{core.Nodes().Informer(), anys(w.nodes)},
		{core.Namespaces().Informer(), anys(w.namespaces)},
		{core.PersistentVolumeClaims().Informer(), anys(w.claims)},
		{core.PersistentVolumes().Informer(), anys(w.volumes)},
		{storage.StorageClasses().Informer(), anys(w.classes)},
		{storage.CSINodes().Informer(), anys(w.csiNodes)},
		{storage.CSIDrivers().Informer(), anys(w.drivers)},
		{storage.VolumeAttachments().Informer(), anys(w.attachments)},
	} {
		if err := kind.informer.GetIndexer().Replace(kind.objects, ""); err != nil {
			return fmt.Errorf("filling a cache: %w", err)
		}
	}
	return nil
}

func anys[T any](objects []T) []any {
	out := make([]any, len(objects))
	for i := range objects {
		out[i] = objects[i]
	}
	return out
}

// filter asks whether the pod fits the node beside the other pods.
func (s *theirs) filter(ctx context.Context, nodes []*v1.Node, others []*v1.Pod, pod *v1.Pod, node string) *fwk.Status {
	*s.snapshot = *schedulercache.NewSnapshot(others, nodes)
	state := framework.NewCycleState()
	found, status, _ := s.profile.RunPreFilterPlugins(ctx, state, pod)
	if !status.IsSuccess() {
		return status
	}
	if !found.AllNodes() && !found.NodeNames.Has(node) {
		return fwk.NewStatus(fwk.UnschedulableAndUnresolvable, "not among the nodes of PreFilter").WithPlugin(names.NodeAffinity)
	}
	info, err := s.snapshot.Get(node)
	if err != nil {
		return fwk.AsStatus(err)
	}
	return s.profile.RunFilterPlugins(ctx, state, pod, info)
}

// places checks whether the pods fit the node in order, preempting all pods of lower priority
// if needed. It returns the rejecting filter and its reason. An error counts as a rejection,
// since the pod stays Pending.
func (s *theirs) places(ctx context.Context, nodes []*v1.Node, others, pods []*v1.Pod, node string) (plugin, why string) {
	members := map[*v1.Pod]bool{}
	for _, pod := range pods {
		status := s.filter(ctx, nodes, others, pod, node)
		if status.Code() == fwk.Unschedulable && (pod.Spec.PreemptionPolicy == nil || *pod.Spec.PreemptionPolicy != v1.PreemptNever) {
			fewer := slices.DeleteFunc(slices.Clone(others), func(other *v1.Pod) bool {
				return !members[other] && other.Spec.NodeName == node && schedulinghelpers.PodPriority(other) < schedulinghelpers.PodPriority(pod)
			})
			if len(fewer) < len(others) {
				status, others = s.filter(ctx, nodes, fewer, pod, node), fewer
			}
		}
		if !status.IsSuccess() {
			return status.Plugin(), status.Message()
		}
		there := pod.DeepCopy()
		there.Spec.NodeName = node
		others, members[there] = append(slices.Clone(others), there), true
	}
	return "", ""
}
