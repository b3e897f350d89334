package dependency

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// checkOperators reports each operator that runs on one node only, together with a pod that it alone would recreate.
// It reports no problem for an operator that it cannot find by its name.
func (c *check) checkOperators() {
	nodesOf := map[string]sets.Set[string]{}
	for _, pod := range c.allPods {
		if group := move.OperatorGroup(pod); group != "" && !kube.Finished(pod) && len(c.driversOf(pod)) > 0 {
			if nodesOf[group] == nil {
				nodesOf[group] = sets.New[string]()
			}
			nodesOf[group].Insert(pod.Spec.NodeName)
		}
	}

	for _, group := range sets.List(sets.KeySet(nodesOf)) {
		ready := c.readyAmong(filter(c.allPods, func(pod *v1.Pod) bool { return move.MayOperate(pod, group) }))
		node := ready.onlyNode()
		if node == "" || !nodesOf[group].Has(node) {
			continue
		}

		why := c.whyLost(ready)
		c.report(risk{
			node: node, concerns: func(pod *v1.Pod) bool { return move.OperatorGroup(pod) == group }, blocks: why != "", fault: operatorOnOneNode,
			message: fmt.Sprintf("%s seems to be the operator of %s, and has all its ready pods on node %s; %s", workloadOf(ready[0]), group, node, consequence(why)),
		})
	}
}
