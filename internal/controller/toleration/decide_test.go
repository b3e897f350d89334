package toleration

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The tests that run the Controller are in test/suites/model.

func TestPodsOfANodeNeedKeeping(t *testing.T) {
	node := func(ready v1.ConditionStatus, message string, taints ...string) *v1.Node {
		n := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}}
		n.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: ready, Message: message}}
		for _, key := range taints {
			n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: key, Effect: v1.TaintEffectNoExecute})
		}
		return n
	}
	answers := volume.NodeEvidence{Machines: map[string]volume.Machine{"n": {Answers: true}}}
	silent := volume.NodeEvidence{Machines: map[string]volume.Machine{"n": {WasSilent: true}}}
	var unprobed volume.NodeEvidence

	for name, tc := range map[string]struct {
		node         *v1.Node
		evidence     volume.NodeEvidence
		isKept, want bool
	}{
		"Unknown, and it answers":     {node(v1.ConditionUnknown, ""), answers, false, true},
		"Unknown and silent":          {node(v1.ConditionUnknown, ""), silent, true, false},
		"not probed yet":              {node(v1.ConditionUnknown, ""), unprobed, false, false},
		"not probed yet, and kept":    {node(v1.ConditionUnknown, ""), unprobed, true, true},
		"declared off":                {node(v1.ConditionUnknown, "", v1.TaintNodeOutOfService), answers, true, false},
		"deleted":                     {nil, answers, true, false},
		"only its Lease is late":      {node(v1.ConditionTrue, ""), answers, false, false},
		"Ready, still with the taint": {node(v1.ConditionTrue, "", v1.TaintNodeUnreachable), unprobed, true, true},
		"Ready":                       {node(v1.ConditionTrue, ""), unprobed, true, false},
		"its kubelet can stop pods":   {node(v1.ConditionFalse, "network plugin is not ready"), unprobed, true, false},
		"its runtime hangs":           {node(v1.ConditionFalse, "PLEG is not healthy: pleg was last seen active 3m ago"), unprobed, false, true},
	} {
		if got := needsKeeping(tc.node, tc.evidence, tc.isKept); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
