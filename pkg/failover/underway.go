package failover

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// Leaving returns, by failed node, the pods whose move or fence has passed all checks and limits. The pods are
// read-only. ok is false during a mass failure.
func (c *Controller) Leaving() (pods map[string][]*v1.Pod, ok bool) {
	brake := c.current().decision.Brake
	tooMany := brake.Limit >= 0 && len(brake.Failing) > brake.Limit
	if brake.Open || tooMany {
		return nil, false
	}
	pods = map[string][]*v1.Pod{}
	for name, n := range c.enforced().nodes {
		for _, m := range n.moves {
			if !n.state.Failed() || !m.isUnderWay() {
				continue
			}
			for _, p := range m.pods {
				pods[name] = append(pods[name], p.pod)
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
