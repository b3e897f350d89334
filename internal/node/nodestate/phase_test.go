package nodestate

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestPhase(t *testing.T) {
	outOfService := []v1.Taint{{Key: OutOfServiceKey, Effect: v1.TaintEffectNoExecute}}
	for name, c := range map[string]struct {
		ready     v1.ConditionStatus
		heartbeat Heartbeat
		taints    []v1.Taint
		want      Phase
	}{
		"ready":                             {v1.ConditionTrue, LeaseRenewed, nil, Up},
		"ready again, with an old taint":    {v1.ConditionTrue, LeaseRenewed, outOfService, Up},
		"the kubelet reports a fault":       {v1.ConditionFalse, LeaseRenewed, nil, NotReady},
		"the Lease has expired":             {v1.ConditionTrue, LeaseExpired, nil, Overdue},
		"Kubernetes has given up":           {v1.ConditionUnknown, LeaseRenewed, nil, Overdue},
		"a shutdown that is not trusted":    {v1.ConditionFalse, LeaseRenewed, []v1.Taint{{Key: taintShutdown}}, Overdue},
		"confirmed before Kubernetes knows": {v1.ConditionTrue, FailureConfirmed, nil, Failed},
		"declared off":                      {v1.ConditionUnknown, FailureConfirmed, outOfService, Off},
	} {
		node := &v1.Node{Spec: v1.NodeSpec{Taints: c.taints}, Status: v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: c.ready}}}}
		if got := Of(node, Signs{Overdue: c.heartbeat == LeaseExpired, Failed: c.heartbeat == FailureConfirmed}, trustNothing).Phase(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
