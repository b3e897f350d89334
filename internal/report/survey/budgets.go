package survey

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// budget is a PodDisruptionBudget with its parsed selector.
type budget struct {
	*policyv1.PodDisruptionBudget
	selector labels.Selector
}

// budgetKey is a namespace, and a pod label. The label is empty for a budget whose selector has neither = nor In.
type budgetKey struct{ namespace, key, value string }

// budgetIndex finds the PodDisruptionBudgets that may select a pod, without a comparison with all those of its
// namespace.
type budgetIndex map[budgetKey][]*budget

func (s *Surveyor) listBudgets() budgetIndex {
	return indexBudgets(list[policyv1.PodDisruptionBudget](s.budgets))
}

func indexBudgets(pdbs []*policyv1.PodDisruptionBudget) budgetIndex {
	index := budgetIndex{}
	for _, pdb := range pdbs {
		selector, err := metav1.LabelSelectorAsSelector(pdb.Spec.Selector)
		if err != nil {
			continue // it selects no pod
		}

		b := &budget{pdb, selector}
		for _, key := range index.keysFor(b) {
			index[key] = append(index[key], b)
		}
	}
	return index
}

// keysFor returns where to index a budget: under each allowed value of one label that its selector requires.
// It picks the label that has the fewest budgets so far.
func (index budgetIndex) keysFor(b *budget) []budgetKey {
	best := []budgetKey{{namespace: b.Namespace}}
	fewest := math.MaxInt
	requirements, _ := b.selector.Requirements()
	for _, r := range requirements {
		if r.Operator() != selection.Equals && r.Operator() != selection.In {
			continue
		}

		var keys []budgetKey
		others := 0
		for value := range r.Values() {
			key := budgetKey{b.Namespace, r.Key(), value}
			keys = append(keys, key)
			others += len(index[key])
		}

		if others < fewest {
			best = keys
			fewest = others
		}
	}
	return best
}

// budgetsOf returns the PodDisruptionBudgets that the API server consults before it evicts the pod.
func (index budgetIndex) budgetsOf(pod *v1.Pod) []*budget {
	if pod.Status.Phase == v1.PodPending || pod.DeletionTimestamp != nil {
		return nil
	}

	found := slices.Clone(index[budgetKey{namespace: pod.Namespace}])
	for key, value := range pod.Labels {
		found = append(found, index[budgetKey{pod.Namespace, key, value}]...)
	}
	return slices.DeleteFunc(found, func(b *budget) bool { return !b.selector.Matches(labels.Set(pod.Labels)) })
}

// checkBudgets changes the forecasts of those pods whose evictions the API server would deny. All pods must be on one node.
func (s *Surveyor) checkBudgets(pods []status.Pod, index budgetIndex) {
	charged := map[*budget][]*status.Pod{}
	for i := range pods {
		p := &pods[i]
		pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name)
		if pod == nil || p.LostPath.Way != status.Eviction {
			continue
		}

		switch budgets := index.budgetsOf(pod); {
		case len(budgets) > 1:
			var names []string
			for _, b := range budgets {
				names = append(names, b.Name)
			}
			slices.Sort(names)
			s.deny(p, move.Finding{
				Reason: move.DisruptionBudget, Remedy: "keep one of them, or set --override-pdb (failover.overridePDB in the chart)",
				Detail: fmt.Sprintf("the disruption budgets %s all select pod %s, which eviction does not support", strings.Join(names, ", "), move.PodName(pod)),
			})
		case len(budgets) == 1 && !budgets[0].exempts(pod):
			charged[budgets[0]] = append(charged[budgets[0]], p)
		}
	}

	// A lost path evicts the node's pods together, so they compete for the evictions that a budget allows.
	for b, pods := range charged {
		for i, p := range pods {
			s.charge(b, p, i, len(pods))
		}
	}

	for i := range pods {
		o := pods[i].LostPath
		if o.Result == status.Blocked && o.Reason == string(move.DisruptionBudget) {
			s.blockSharers(&pods[i], pods)
		}
	}
}

// blockSharers blocks the pods whose successors could not attach a volume, because a budget keeps a pod on it.
func (s *Surveyor) blockSharers(kept *status.Pod, pods []status.Pod) {
	volumes := s.exclusiveVolumesOf(kept)
	for i := range pods {
		p := &pods[i]
		if p.LostPath.Way != status.Eviction || p.Namespace != kept.Namespace {
			continue
		}
		if volumes.Intersection(s.exclusiveVolumesOf(p)).Len() > 0 {
			weaken(p, status.Blocked, move.Finding{
				Reason: move.DisruptionBudget, Remedy: kept.LostPath.Remedy,
				Detail: fmt.Sprintf("pod %s/%s would be evicted, but could not start: it shares a volume with pod %s, which a budget keeps on the node", p.Namespace, p.Name, kept.Name),
			})
		}
	}
}

func (s *Surveyor) exclusiveVolumesOf(p *status.Pod) sets.Set[string] {
	names := sets.New[string]()
	for _, pv := range s.volumesOf(cmp.Or(get[v1.Pod](s.pods, p.Namespace+"/"+p.Name), &v1.Pod{})) {
		if volume.Exclusive(pv) {
			names.Insert(pv.Name)
		}
	}
	return names
}

// charge applies a budget to the i-th of the n pods that it selects on one node.
func (s *Surveyor) charge(b *budget, p *status.Pod, i, n int) {
	const tooMany = "disruption budget %s allows %d of its pods to be evicted at once, and %d are on node %s"
	switch allowed := int(b.Status.DisruptionsAllowed); {
	case allowed <= 0:
		s.deny(p, move.Finding{Reason: move.DisruptionBudget, Detail: fmt.Sprintf("disruption budget %s allows no eviction of pod %s/%s: it needs %d healthy pods and has %d",
			b.Name, p.Namespace, p.Name, b.Status.DesiredHealthy, b.Status.CurrentHealthy)})
	case n > allowed && !b.alwaysAllows():
		s.deny(p, move.Finding{Reason: move.DisruptionBudget, Detail: fmt.Sprintf(tooMany+"; if the failure makes them not Ready, it allows none", b.Name, allowed, n, p.Node)})
	case b.Status.DesiredHealthy == 0 && int(b.Status.CurrentHealthy) <= n && !b.alwaysAllows():
		// Kubernetes exempts a pod that is not Ready only from a budget that needs a healthy pod.
		s.deny(p, move.Finding{Reason: move.DisruptionBudget, Detail: fmt.Sprintf("disruption budget %s has no healthy pod outside node %s; if the failure makes pod %s/%s not Ready, it allows no eviction", b.Name, p.Node, p.Namespace, p.Name)})
	case i >= allowed:
		weaken(p, status.Delayed, move.Finding{Reason: move.DisruptionBudget, Detail: fmt.Sprintf(tooMany, b.Name, allowed, n, p.Node)})
	}
}

// deny forecasts that the API server refuses the pod's eviction. With --override-pdb, that only delays the move.
func (s *Surveyor) deny(p *status.Pod, why move.Finding) {
	if !s.cfg.OverridesBudgets {
		weaken(p, status.Blocked, why)
		return
	}

	why.Detail += "; the pod is deleted at --evict-deadline, or as soon as it is not ready"
	weaken(p, status.Delayed, why)
}

// weaken lowers the pod's forecast for a lost path to result.
func weaken(p *status.Pod, result status.Result, why move.Finding) {
	p.LostPath = move.Caveat{Result: result, Finding: why}.Weaken(p.LostPath)
	if p.LostPath.Result == status.Delayed && p.LostPath.Reason == string(why.Reason) {
		p.LostPath.Remedy = "" // the reason's remedy is for a refusal, and would only lead to this same delay
	}
}

// exempts reports whether the API server would evict a pod that is not Ready without charging the budget. It goes by
// the statuses of the pod's containers.
func (b *budget) exempts(pod *v1.Pod) bool {
	if !move.FailsProbes(pod) {
		return false
	}
	satisfied := b.Status.DesiredHealthy > 0 && b.Status.CurrentHealthy >= b.Status.DesiredHealthy
	return b.alwaysAllows() || satisfied
}

func (b *budget) alwaysAllows() bool {
	return ptr.Deref(b.Spec.UnhealthyPodEvictionPolicy, policyv1.IfHealthyBudget) == policyv1.AlwaysAllow
}
