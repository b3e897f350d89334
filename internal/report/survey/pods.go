package survey

import (
	"cmp"
	"context"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// forecast returns the stateful pods of the nodes. Failover's forecast begins with a confirmed failure and ends
// with a decision. This adds what comes before and after: the report, and the eviction.
func (s *Surveyor) forecast(ctx context.Context, nodes []string) ([]status.Pod, error) {
	pods, err := s.cfg.Failover.Forecast(ctx, nodes)
	if err != nil {
		return nil, err
	}
	budgets := s.listBudgets()
	for rest := pods; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Node == rest[0].Node {
			n++
		}
		s.checkBudgets(rest[:n], budgets)
		s.checkMonitor(rest[:n])
		rest = rest[n:]
	}
	for i := range pods {
		for _, o := range []*status.Outcome{&pods[i].LostPath, &pods[i].DeadNode, &pods[i].Stopped, &pods[i].PowerLoss} {
			o.Observed = s.cfg.Observes && o.Protected()
		}
	}
	if s.cfg.Qualify != nil {
		s.cfg.Qualify(pods)
	}
	if found := s.dependencies.Load(); found != nil {
		found.Qualify(pods)
	}
	advise := s.adviser()
	for i := range pods {
		p := &pods[i]
		for _, o := range []*status.Outcome{&p.LostPath, &p.DeadNode, &p.Stopped, &p.PowerLoss} {
			o.Remedy = move.NameNode(advise(p.Node, o.Remedy), p.Node)
		}
	}
	return pods, nil
}

// checkMonitor blocks the pods of a node if nothing would report a lost path there.
func (s *Surveyor) checkMonitor(pods []status.Pod) {
	why := s.cfg.Unmonitored(pods[0].Node)
	if why == "" || s.cfg.DriverReports {
		return
	}
	for i := range pods {
		if p := &pods[i]; p.LostPath.Protected() {
			p.LostPath = blocked(move.NotMonitored, "a lost path on node "+p.Node+" may go unnoticed: "+why)
		}
	}
}

// watches reports whether a volume of the pod is this installation's.
func (s *Surveyor) watches(p *status.Pod) bool {
	if len(p.Unwatched) == 0 {
		return true
	}
	pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name)
	return pod != nil && len(p.Unwatched) < len(kube.ClaimNames(pod))
}

func blocked(reason move.Reason, message string) status.Outcome {
	return status.Outcome{Result: status.Blocked, Reason: string(reason), Message: message, Remedy: reason.Row().Remedy}
}

// volumesOf returns the PersistentVolumes of a pod's bound claims.
func (s *Surveyor) volumesOf(pod *v1.Pod) (volumes []*v1.PersistentVolume) {
	for _, name := range kube.ClaimNames(pod) {
		claim := cmp.Or(get[v1.PersistentVolumeClaim](s.claims, pod.Namespace+"/"+name), &v1.PersistentVolumeClaim{})
		if pv := get[v1.PersistentVolume](s.volumes, claim.Spec.VolumeName); pv != nil {
			volumes = append(volumes, pv)
		}
	}
	return volumes
}
