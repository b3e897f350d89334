package nodestate

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
)

func TestPowerTaintProvesOnlyThatItsOwnBootHasEnded(t *testing.T) {
	for name, c := range map[string]struct {
		boot  string
		ready v1.ConditionStatus
		off   bool
	}{
		"that boot":                   {"boot-1", v1.ConditionUnknown, true},
		"a later boot, which is lost": {"boot-2", v1.ConditionUnknown, false},
		"a later boot, which starts":  {"boot-2", v1.ConditionFalse, false},
		"that boot reports not Ready": {"boot-1", v1.ConditionFalse, false},
		"that boot reports Ready":     {"boot-1", v1.ConditionTrue, false},
	} {
		node := &v1.Node{
			Spec:   v1.NodeSpec{Taints: []v1.Taint{{Key: v1.TaintNodeOutOfService, Value: "ha-sidecar.boot-1", Effect: v1.TaintEffectNoExecute}}},
			Status: v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{BootID: c.boot}, Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: c.ready}}},
		}
		if off := Of(node, Signs{}, Trust{}).Off != ""; off != c.off {
			t.Errorf("%s: off is %t", name, off)
		}
	}
}

func TestOnlyTheReadyConditionMakesANodeReady(t *testing.T) {
	node := &v1.Node{}
	if Reported(node).Ready() {
		t.Error("a node without the condition is ready")
	}
	for status, want := range map[v1.ConditionStatus]bool{v1.ConditionTrue: true, v1.ConditionFalse: false, v1.ConditionUnknown: false} {
		node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeDiskPressure, Status: v1.ConditionTrue}, {Type: v1.NodeReady, Status: status}}
		if Reported(node).Ready() != want {
			t.Errorf("Ready() = %v for %s", !want, status)
		}
	}
}

func TestWhoHasSetATaint(t *testing.T) {
	type meaning struct{ outOfService, legacy, fence bool }
	for name, c := range map[string]struct {
		taint v1.Taint
		want  meaning
	}{
		"another key":      {v1.Taint{Key: "other", Value: "ha-sidecar"}, meaning{}},
		"a user":           {v1.Taint{Key: OutOfServiceKey, Value: "nodeshutdown"}, meaning{outOfService: true}},
		"an older version": {v1.Taint{Key: OutOfServiceKey, Value: "ha-sidecar"}, meaning{outOfService: true, legacy: true}},
		"a machine fence":  {FenceTaint("boot-1", time.Time{}), meaning{outOfService: true, fence: true}},
	} {
		node := &v1.Node{Spec: v1.NodeSpec{Taints: []v1.Taint{c.taint}}}
		got := meaning{HasOutOfService(node), IsLegacyTaint(c.taint), slices.Contains(FencedBoots(node), "boot-1")}
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestHarvestersTaintShowsNoMachineToBeOff(t *testing.T) {
	plain := v1.Taint{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute}
	byHand := v1.Taint{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectNoExecute}
	for name, c := range map[string]struct {
		drained string
		taint   v1.Taint
		off     bool
	}{
		"while it drains the host":         {"HarvesterNodeIsDraining", plain, false},
		"once it has drained the host":     {"HarvesterNodeIsDrained", plain, false},
		"a user's taint on such a host":    {"HarvesterNodeIsDraining", byHand, true},
		"the power fence's on such a host": {"HarvesterNodeIsDraining", FenceTaint("boot-1", time.Now()), true},
		"another program's, with no value": {"DrainedByAnother", plain, true},
	} {
		node := &v1.Node{Spec: v1.NodeSpec{Taints: []v1.Taint{c.taint}}}
		node.Status.NodeInfo.BootID = "boot-1"
		node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown}, {Type: "Drained", Reason: c.drained}}

		if state := Reported(node); (state.Off != "") != c.off || DeclaresOff(node) != c.off {
			t.Errorf("%s: the state is %+v", name, state)
		}
	}
}
