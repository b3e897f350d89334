package survey

import (
	"context"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// forecast predicts what a failure would do to each stateful pod of the nodes. Failover's own forecast begins with a
// confirmed failure and ends with a decision. This adds whether the failure would be noticed, and whether the move
// would succeed.
func (s *Surveyor) forecast(ctx context.Context, nodes []string) ([]status.Pod, error) {
	pods, err := s.cfg.Failover.Forecast(ctx, nodes)
	if err != nil {
		return nil, err
	}

	// The pods are grouped by node. Check the disruption budgets for each group.
	budgets := s.listBudgets()
	for rest := pods; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Node == rest[0].Node {
			n++
		}
		s.checkBudgets(rest[:n], budgets)
		rest = rest[n:]
	}

	checks := []move.Check{s.checkMonitor(), s.checkTolerations, s.checkStopDeadline}
	checks = append(checks, s.cfg.Caveats()...)
	if found := s.dependencies.Load(); found != nil {
		checks = append(checks, found.Caveats)
	}

	for i := range pods {
		for _, o := range move.OutcomesOf(&pods[i]) {
			o.Observed = s.cfg.Observes && o.Protected()
		}
	}
	move.Qualify(pods, checks...)
	s.checkOrdinals(pods)

	allNodes, _ := s.cfg.Informers.Core().V1().Nodes().Lister().List(labels.Everything()) // listers do not fail
	reader := s.reader.WithNodes(allNodes)
	for i := range pods {
		if pod := get[v1.Pod](s.pods, pods[i].Namespace+"/"+pods[i].Name); pod != nil && !isProtectedFromAll(&pods[i]) {
			s.fitRemediesToStorage(&pods[i], pod)
			s.addFate(&pods[i], pod, reader.FateOf(pod))
		}
	}
	return pods, nil
}

func isProtectedFromAll(p *status.Pod) bool {
	return p.LostPath.Protected() && p.DeadNode.Protected() && p.Stopped.Protected() && p.PowerLoss.Protected()
}

// addFate adds what Kubernetes would do with a pod that ha-sidecar leaves on a failed node.
func (s *Surveyor) addFate(p *status.Pod, pod *v1.Pod, fate move.Fate) {
	// A pod whose volumes are not ours has no outcome, but its user must know of this danger too.
	if p.DeadNode.Result == "" && fate.SecondWriter {
		row := move.NotWatched.Forecast()
		remedy := move.Subject{Sidecar: !s.cfg.Drivers.IsCluster()}.Reword(row.Remedy)
		p.DeadNode = status.Outcome{Result: status.Blocked, Reason: string(row.Reason), Message: row.Meaning, Remedy: remedy}
	}

	for _, o := range []*status.Outcome{&p.DeadNode, &p.Stopped, &p.PowerLoss} {
		isLeftAlone := o.Result == status.Blocked || o.Observed
		o.Replaced = isLeftAlone && fate.Replaced
	}

	// In the other failures the machine is off, so the first copy does not write.
	hang := &p.DeadNode
	switch {
	case !hang.Replaced || !fate.SecondWriter:
		// Kubernetes starts no second writer.
	case s.cfg.PreventsSecondWriter != nil && s.cfg.PreventsSecondWriter(pod, fate):
		hang.Message = move.Join(". ", hang.Message, move.KeptFromEviction)
		hang.Remedy = move.Join("; or, ", hang.Remedy, move.AcceptSecondWriter)
	default:
		row := move.SecondWriter.Forecast()
		hang.SecondWriter = true
		hang.Message = move.Join(". ", hang.Message, row.Meaning)
		hang.Remedy = move.Join("; ", hang.Remedy, row.Remedy)
	}
}

// fitRemediesToStorage names the pod's StorageClasses in its remedies. It removes the advice to use a storage fence if
// a volume of the pod is known to have none.
func (s *Surveyor) fitRemediesToStorage(p *status.Pod, pod *v1.Pod) {
	pvs := s.volumesOf(pod)
	known, lacksFence := s.findDriverWithoutFence(pvs)
	for _, o := range move.OutcomesOf(p) {
		if remedy := move.WithoutStorageFence(o.Remedy); lacksFence && remedy != o.Remedy {
			o.Remedy = move.Join("; ", remedy, known.OwnFailoverAdvice())
		}
		o.Remedy = move.NameClasses(o.Remedy, pvs)
	}
}

// findDriverWithoutFence returns the first driver of the volumes that is known to have no storage fence.
func (s *Surveyor) findDriverWithoutFence(pvs []*v1.PersistentVolume) (catalog.Driver, bool) {
	for _, pv := range pvs {
		source := kube.CSISource(pv)
		if source == nil || !s.cfg.Drivers.Has(source.Driver) {
			continue
		}
		if known := catalog.DriverNamed(source.Driver); known.Fence == catalog.NoFence {
			return known, true
		}
	}
	return catalog.Driver{}, false
}

// checkStopDeadline blocks the eviction of a pod that has to stop first, if ha-sidecar may not set its deadline.
func (s *Surveyor) checkStopDeadline(p *status.Pod, _ move.Scenario, way status.Way) []move.Caveat {
	if way != status.Eviction || s.cfg.LacksRightToPatchPods == nil || !s.cfg.LacksRightToPatchPods() {
		return nil
	}
	if pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name); pod == nil || !s.reader.MustStopFirst(pod) {
		return nil
	}

	return []move.Caveat{{Result: status.Blocked, Finding: move.Finding{
		Reason: move.MissingPermission, Detail: "the pod has to stop before it is replaced, and ha-sidecar may not patch pods",
		Remedy: "grant that to its ServiceAccount; the chart does so only together with its admission policies (rbac.admissionPolicy)",
	}}}
}

// checkMonitor blocks the pods of a node if nothing would report a lost path there.
func (s *Surveyor) checkMonitor() move.Check {
	var node, why string // the pods come by node
	return func(pod *status.Pod, scenario move.Scenario, _ status.Way) []move.Caveat {
		if scenario != move.LostPath || s.cfg.DriverReports {
			return nil
		}

		// Ask once for each node, not for each pod.
		if pod.Node != node {
			node = pod.Node
			why = s.cfg.Unmonitored(pod.Node)
		}
		if why == "" {
			return nil
		}
		return []move.Caveat{{Result: status.Blocked, Finding: move.Finding{Reason: move.NotMonitored, Detail: "a lost path on node " + node + " may go unnoticed: " + why}}}
	}
}

// checkTolerations blocks a pod that tolerates the hold, because its successor could be scheduled on the failed node again.
func (s *Surveyor) checkTolerations(p *status.Pod, _ move.Scenario, way status.Way) []move.Caveat {
	pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name)
	if pod == nil || !hold.IsTolerated(pod, s.cfg.Drivers.Name()) {
		return nil
	}

	mayRun := way == status.Eviction || way == status.Fence // otherwise the node has the taint out-of-service too
	if !mayRun && !nodestate.ToleratesOutOfService(pod) {
		return nil
	}
	return []move.Caveat{{Result: status.Blocked, Finding: move.Finding{Reason: move.ToleratesHold}}}
}

// watches reports whether a volume of the pod is this installation's.
func (s *Surveyor) watches(p *status.Pod) bool {
	if len(p.Unwatched) == 0 {
		return true
	}
	pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name)
	return pod != nil && len(p.Unwatched) < len(kube.ClaimNames(pod))
}
