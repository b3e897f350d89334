package failover

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Breaker returns the state of the circuit breaker in the last decision.
func (c *Controller) Breaker() status.Breaker {
	b := c.Decisions().Brake
	return status.Breaker{State: string(b.State), Drivers: b.Drivers, Failing: b.Failing, Excluded: b.Excluded, Nodes: b.Carriers, Limit: b.Limit, Until: b.Until}
}

// Decisions returns the last decision, for display.
func (c *Controller) Decisions() Decision {
	d := c.current().decision
	d.Answers = slices.Clone(d.Answers)
	d.Memory = Memory{}
	return d
}

// Explain returns the answers of the last decision that are about a volume of the pod, or whose closure
// has the pod. There are none for a pod with healthy volumes, or one that does not exist.
func (c *Controller) Explain(namespace, name string) (answers []Answer, err error) {
	last := c.current()
	if !last.running {
		return nil, errNotRunning
	}
	isRef := func(p PodRef) bool { return p.Namespace == namespace && p.Name == name }
	isPod := func(p *v1.Pod) bool { return p.Namespace == namespace && p.Name == name }
	for _, a := range last.decision.Answers {
		if slices.ContainsFunc(a.Closure.Pods, isRef) || slices.ContainsFunc(c.caches.podsUsing(a.Key.Handle), isPod) {
			answers = append(answers, a)
		}
	}
	return answers, nil
}

// PodsUsing returns the cached pods of a volume. They are read-only.
func (c *Controller) PodsUsing(handle volume.Handle) []*v1.Pod { return c.caches.podsUsing(handle) }
