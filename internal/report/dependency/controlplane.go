package dependency

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// checkControlPlane blocks the forecasts of the pods on a node that the control plane would not survive. It adds no
// problem, because a single control-plane node without stateful pods is a sound set-up.
func (c *check) checkControlPlane() {
	nodes, _ := c.nodes.List(labels.Everything()) // listers do not fail
	plane := controlplane.Find(nodes, c.allPods, func(node *v1.Node) bool { return nodestate.Reported(node).Ready() })

	for _, node := range nodes {
		// If the node has failed and the API server still answers, the control plane has survived it.
		if !nodestate.Reported(node).Ready() {
			continue
		}

		if why := plane.WhyStopsWithout(node.Name); why != "" {
			c.result.risks = append(c.result.risks, risk{
				node: node.Name, concerns: everyPod, blocks: true, fault: controlPlaneLost,
				message: "if node " + node.Name + " died, nothing could be moved, because " + why,
			})
		}
	}
}
