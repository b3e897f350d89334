package nodecontroller

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// syncTaints makes the taints of a node match its conditions, which the scheduler does
// not read. Admission gives every new node the taint not-ready, and it stays until the
// node has posted that it is Ready.
func (nc *NodeController) syncTaints(node *v1.Node) error {
	if condition(node, v1.NodeReady) == nil {
		return nil
	}
	taints, changed := taintsOf(node)
	if !changed {
		return nil
	}
	return nc.patchNode(node, node.ResourceVersion, types.MergePatchType, "spec", map[string]any{"taints": taints})
}

// taintsOf returns a node's desired taints, keeping those of other components. It never adds NoExecute,
// because this controller removes the pods itself.
func taintsOf(node *v1.Node) (taints []v1.Taint, changed bool) {
	is := func(kind v1.NodeConditionType, status v1.ConditionStatus) bool {
		c := condition(node, kind)
		return c != nil && c.Status == status
	}
	wanted := map[string]bool{
		v1.TaintNodeNotReady:           is(v1.NodeReady, v1.ConditionFalse),
		v1.TaintNodeUnreachable:        is(v1.NodeReady, v1.ConditionUnknown),
		v1.TaintNodeMemoryPressure:     is(v1.NodeMemoryPressure, v1.ConditionTrue),
		v1.TaintNodeDiskPressure:       is(v1.NodeDiskPressure, v1.ConditionTrue),
		v1.TaintNodePIDPressure:        is(v1.NodePIDPressure, v1.ConditionTrue),
		v1.TaintNodeNetworkUnavailable: is(v1.NodeNetworkUnavailable, v1.ConditionTrue),
		v1.TaintNodeUnschedulable:      node.Spec.Unschedulable,
	}
	taints = []v1.Taint{}
	for _, taint := range node.Spec.Taints {
		if want, ours := wanted[taint.Key]; ours && !want {
			changed = true
			continue
		}
		taints = append(taints, taint)
	}
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		taint := v1.Taint{Key: key, Effect: v1.TaintEffectNoSchedule}
		if wanted[key] && !slices.ContainsFunc(taints, func(t v1.Taint) bool { return t.MatchTaint(&taint) }) {
			taints, changed = append(taints, taint), true
		}
	}
	return taints, changed
}
