package failover

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// Leaving returns, by failed node, the pods whose move or fence has passed all checks and limits. The pods are
// read-only. ok is false during a mass failure.
func (c *Controller) Leaving() (pods map[string][]*v1.Pod, ok bool) {
	p := c.enforced()
	if p.massFailure {
		return nil, false
	}
	pods = map[string][]*v1.Pod{}
	for name, n := range p.nodes {
		for _, m := range p.movesOn(name) {
			if !n.state.Failed() || !m.isUnderWay() {
				continue
			}
			for _, leaving := range m.pods {
				if !slices.Contains(pods[name], leaving.pod) {
					pods[name] = append(pods[name], leaving.pod)
				}
			}
		}
	}
	return pods, true
}

// isUnderWay reports whether a move waits for nothing but its own fence.
func (m *plannedMove) isUnderWay() bool {
	others := slices.DeleteFunc(slices.Clone(m.findings), func(f move.Finding) bool { return Code(f.Reason) == CodeInProgress })
	return m.ordersFence || others.Allow()
}
