package survey

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// shape changes a pod and its volume.
type shape = func(*v1.Pod, *v1.PersistentVolume)

func spreadOverNodes(pod *v1.Pod, _ *v1.PersistentVolume) {
	pod.Annotations = map[string]string{volume.ScopeKey: "enabled"}
	pod.Spec.Affinity = &v1.Affinity{PodAntiAffinity: &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
		TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: pod.Labels},
	}}}}
}

func withLocalVolume(pod *v1.Pod, pv *v1.PersistentVolume) {
	pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{pod.Spec.NodeName}}},
	}}}}
}

func ofDeployment(pod *v1.Pod, _ *v1.PersistentVolume) { pod.OwnerReferences[0].Kind = "ReplicaSet" }

func withoutOwner(pod *v1.Pod, _ *v1.PersistentVolume) { pod.OwnerReferences = nil }

func withoutRequests(pod *v1.Pod, _ *v1.PersistentVolume) {
	pod.Spec.Containers[0].Resources = v1.ResourceRequirements{}
}

// largeCluster has sets of three pods with a budget each, of which every fourth allows no eviction. The sets take turns
// with the shapes, the namespaces and the classes.
type largeCluster struct {
	nodes, sets, namespaces int
	shapes                  []shape
}

func (c largeCluster) addTo(f *fixture) {
	const classes = 3
	for i := range classes {
		f.api.Add(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("class-", i)}, Provisioner: driver})
	}
	for i := range c.namespaces {
		f.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("team-", i)}})
	}
	for i := len(fakeapi.List[v1.Node](f.api)); i < c.nodes; i++ {
		f.addNode(fmt.Sprint("n", i))
	}

	for i := range c.sets {
		set, team := fmt.Sprint("s", i), fmt.Sprint("team-", i%c.namespaces)
		for ordinal := range 3 {
			f.addPod(fmt.Sprint(set, "-", ordinal), fmt.Sprint("n", (3*i+ordinal)%c.nodes), func(pod *v1.Pod, pv *v1.PersistentVolume) {
				pod.Namespace, pv.Spec.ClaimRef.Namespace = team, team
				pv.Spec.StorageClassName = fmt.Sprint("class-", i%classes)
				c.shapes[i%len(c.shapes)](pod, pv)
			})
		}

		needed := []int32{2, 2, 2, 3}[i%4]
		f.api.Add(aBudget(3, needed, func(b *pdb) { b.Namespace, b.Spec.Selector.MatchLabels["app"] = team, set }))
	}
}

// BenchmarkGrowth surveys all pods of a cluster.
func BenchmarkGrowth(b *testing.B) {
	tenOnEachNode := func(shapes ...shape) func(int) largeCluster {
		return func(nodes int) largeCluster {
			return largeCluster{nodes: nodes, sets: 10 * nodes / 3, namespaces: nodes / 10, shapes: shapes}
		}
	}
	fullNodes := func(pods int) largeCluster {
		return largeCluster{nodes: 3, sets: pods, namespaces: 1, shapes: []shape{withoutRequests}}
	}

	for _, cluster := range []struct {
		name  string
		size  int
		build func(size int) largeCluster
		// keptBy is a reason that some pods must have.
		keptBy move.Reason
	}{
		{"pods that avoid each other", 100, tenOnEachNode(spreadOverNodes), move.DisruptionBudget},
		{"local volumes", 100, tenOnEachNode(withLocalVolume), move.NowhereToGo},
		{"pods of all kinds", 100, tenOnEachNode(spreadOverNodes, withLocalVolume, ofDeployment, withoutOwner, withoutRequests, optOut, ofOtherDriver), move.Ownerless},
		{"three nodes fill up", 10, fullNodes, move.DisruptionBudget},
	} {
		growth.Compare(b, cluster.name, cluster.size, func(size int) func() {
			f, c := newFixture(b), cluster.build(size)
			c.addTo(f)
			f.build(kubecache.NewInformers)()
			for f.surveyor.last.Load() == nil {
				time.Sleep(10 * time.Millisecond)
			}

			return func() {
				surveyed := f.surveyor.refresh(b.Context())
				last := f.surveyor.last.Load()
				if !surveyed || len(last.pods) < 3*c.sets || last.protection.LostPath.Blocked[string(cluster.keptBy)] == 0 {
					b.Fatalf("%d of %d pods are surveyed: %+v", len(last.pods), 3*c.sets, last.protection)
				}
			}
		})
	}
}
