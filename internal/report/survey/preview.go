package survey

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Preview makes the checks that need no running ha-sidecar, on caches that the caller has filled. It returns the problems of
// the drivers. It also returns the sorted names of the pods whose eviction a PodDisruptionBudget would deny, if their node
// lost its path to their volumes.
func Preview(caches informers.SharedInformerFactory, drivers volume.Drivers, pods []*v1.Pod) (problems []status.Problem, denied []string) {
	s := newSurveyor(Config{Drivers: drivers, Informers: caches})

	byNode := map[string][]status.Pod{}
	for _, pod := range pods {
		p := status.Pod{Namespace: pod.Namespace, Name: pod.Name, Node: pod.Spec.NodeName}
		p.LostPath = status.Outcome{Result: status.Moves, Way: status.Eviction}
		byNode[p.Node] = append(byNode[p.Node], p)
	}

	budgets := s.listBudgets()
	for _, forecasts := range byNode {
		s.checkBudgets(forecasts, budgets)
		for _, p := range forecasts {
			if p.LostPath.Result == status.Blocked {
				denied = append(denied, p.Namespace+"/"+p.Name)
			}
		}
	}

	slices.Sort(denied)
	return append(s.checkPlugins(), s.checkDriverFencing()...), denied
}
