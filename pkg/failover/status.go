package failover

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Breaker returns the state of the circuit breaker in the last decision.
func (c *Controller) Breaker() status.Breaker {
	b := c.Decisions().Brake
	return status.Breaker{State: string(b.State), Drivers: b.Drivers, Failing: b.Failing, Nodes: b.Carriers, Limit: b.Limit, Until: b.Until}
}

// PendingMoves returns the failures of the last decision that are not being acted on.
func (c *Controller) PendingMoves() (moves []status.Move) {
	for _, vol := range c.current().plan.volumes {
		step, pending := vol.pendingStep(c.cfg.Mode)
		if !pending {
			continue
		}
		why := vol.findings.Primary()
		m := status.Move{Node: vol.key.Node, Step: step, Reason: string(why.Reason), Message: why.Message()}
		m.Pods, m.Volumes = c.affectedBy(vol)
		moves = append(moves, m)
	}
	return moves
}

func (vol volumePlan) pendingStep(mode Mode) (step status.Step, pending bool) {
	why := vol.findings.Primary()
	if slices.Contains([]Code{CodeDegraded, CodeSuspect, CodeNotAttached}, Code(why.Reason)) {
		return "", false
	}
	if m := vol.move; m != nil {
		acts := m.isAllowed() || m.ordersFence
		switch {
		case !vol.leads():
			return "", false
		case acts && mode != ModeEnforce:
			return status.Observed, true
		case m.isAllowed():
			return "", false
		}
	}
	if why.Effect() == move.Delays || !why.Until.IsZero() {
		return status.Waiting, true
	}
	return status.Refused, true
}

// affectedBy names the pods and PersistentVolumes of a volume's move, or else the volume and its users.
func (c *Controller) affectedBy(vol volumePlan) (pods, volumes []string) {
	if vol.move == nil {
		for _, pod := range c.caches.podsUsing(vol.key.Handle) {
			if vol.key.Everywhere() || pod.Spec.NodeName == vol.key.Node {
				pods = append(pods, move.PodName(pod))
			}
		}
		return pods, []string{cmp.Or(vol.pv, string(vol.key.Handle))}
	}
	for _, p := range vol.move.pods {
		pods = append(pods, move.PodName(p.pod))
	}
	for _, member := range vol.move.volumes {
		volumes = append(volumes, member.pv.Name)
	}
	return pods, volumes
}

// Decisions returns the last decision, for display.
func (c *Controller) Decisions() Decision {
	d := c.current().decision
	d.Answers, d.Memory = slices.Clone(d.Answers), Memory{}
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

// Waits returns the delays of the last decision that end at a known time.
func (c *Controller) Waits() (waits []status.Wait) {
	for _, vol := range c.current().plan.volumes {
		if why := vol.findings.Primary(); !why.Until.IsZero() {
			waits = append(waits, status.Wait{Node: vol.key.Node, Reason: string(why.Reason), Message: why.Message(), Deadline: why.Until})
		}
	}
	return waits
}

// PodsUsing returns the cached pods of a volume. They are read-only.
func (c *Controller) PodsUsing(handle volume.Handle) []*v1.Pod { return c.caches.podsUsing(handle) }
