package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// forecast returns the stateful pods of the nodes. Failover's forecast begins with a confirmed failure and ends
// with a decision. This adds what comes before and after: the report, and the eviction.
func (s *Surveyor) forecast(nodes []string) ([]status.Pod, error) {
	pods, err := s.cfg.Failover.Forecast(nodes)
	if err != nil {
		return nil, err
	}
	budgets := s.listBudgets()
	var node, unmonitored string
	for i := range pods {
		p := &pods[i]
		if p.Node != node && !s.cfg.DriverReports {
			node, unmonitored = p.Node, s.cfg.Unmonitored(p.Node)
		}
		if pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name); pod != nil && p.LostPath.Way == status.Eviction {
			p.LostPath = cmp.Or(s.checkBudgets(pod, budgets[p.Namespace]), p.LostPath)
		}
		if unmonitored != "" && p.LostPath.Protected() {
			p.LostPath = blocked(move.NotMonitored, "a lost path on node "+node+" may go unnoticed: "+unmonitored)
		}
		for _, o := range []*status.Outcome{&p.LostPath, &p.DeadNode} {
			o.Observed = s.cfg.Observes && o.Protected()
		}
	}
	return pods, nil
}

func blocked(reason move.Reason, message string) status.Outcome {
	return status.Outcome{Result: status.Blocked, Reason: string(reason), Message: message, Remedy: reason.Row().Remedy}
}

type budget struct {
	*policyv1.PodDisruptionBudget
	selector labels.Selector
}

// listBudgets returns the disruption budgets by namespace.
func (s *Surveyor) listBudgets() map[string][]budget {
	budgets := map[string][]budget{}
	for _, pdb := range list[policyv1.PodDisruptionBudget](s.cfg.Budgets.GetStore()) {
		if selector, err := metav1.LabelSelectorAsSelector(pdb.Spec.Selector); err == nil { // else it selects no pod
			budgets[pdb.Namespace] = append(budgets[pdb.Namespace], budget{pdb, selector})
		}
	}
	return budgets
}

// checkBudgets returns the outcome of a pod whose eviction the API server would deny now, or zero.
func (s *Surveyor) checkBudgets(pod *v1.Pod, budgets []budget) (outcome status.Outcome) {
	var names []string
	var last budget
	for _, b := range budgets {
		if b.selector.Matches(labels.Set(pod.Labels)) {
			names, last = append(names, b.Name), b
		}
	}
	switch slices.Sort(names); {
	case len(names) == 0, pod.Status.Phase == v1.PodPending, pod.DeletionTimestamp != nil, len(names) == 1 && last.allows(pod):
		return status.Outcome{}
	case len(names) > 1:
		outcome = blocked(move.SeveralBudgets, fmt.Sprintf("the disruption budgets %s all select pod %s, which eviction does not support", strings.Join(names, ", "), move.PodName(pod)))
	default:
		outcome = blocked(move.DisruptionBudget, fmt.Sprintf("disruption budget %s allows no eviction of pod %s: it needs %d healthy pods and has %d",
			last.Name, move.PodName(pod), last.Status.DesiredHealthy, last.Status.CurrentHealthy))
	}
	if s.cfg.OverridesBudgets {
		outcome.Result, outcome.Way, outcome.Remedy = status.Delayed, status.Eviction, ""
		outcome.Message += "; the pod is deleted at --evict-deadline"
	}
	return outcome
}

// allows is the API server's rule. The cache has no Ready condition, so the containers stand in for it.
func (b budget) allows(pod *v1.Pod) bool {
	unready := slices.ContainsFunc(pod.Status.ContainerStatuses, func(c v1.ContainerStatus) bool { return !c.Ready })
	always := ptr.Deref(b.Spec.UnhealthyPodEvictionPolicy, policyv1.IfHealthyBudget) == policyv1.AlwaysAllow
	healthy := b.Status.DesiredHealthy > 0 && b.Status.CurrentHealthy >= b.Status.DesiredHealthy
	return b.Status.DisruptionsAllowed > 0 || unready && (always || healthy)
}
