package hold

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestOnlyAPodThatNeverHadItsVolumeCountsAsKeptOff(t *testing.T) {
	attached := func(n *v1.Node) {
		n.Status.VolumesAttached = []v1.AttachedVolume{{Name: volume.UniqueName(driver, "h-b")}}
	}
	fenced, pending := aNode(false, recorded(fencedRecord)), v1.PodStatus{Phase: v1.PodPending}
	sandbox := []v1.PodCondition{{Type: v1.PodReadyToStartContainers, Status: v1.ConditionTrue}}
	for name, c := range map[string]struct {
		node *v1.Node
		pod  v1.PodStatus
		want bool
	}{
		"it waits":                {fenced, pending, true},
		"it runs":                 {fenced, v1.PodStatus{Phase: v1.PodRunning}, false},
		"an init container runs":  {fenced, v1.PodStatus{Phase: v1.PodPending, Conditions: sandbox}, false},
		"the kubelet may mount":   {aNode(false, recorded(fencedRecord), attached), pending, false},
		"the hold denies nothing": {aNode(false, recorded(evictedRecord)), pending, false},
		"no Node":                 {nil, pending, false},
	} {
		if got := Of(c.node, driver).KeepsFromStarting(&v1.Pod{Status: c.pod}, volume.OneDriver(driver), "h-b"); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestLocalVolumeTiesAPodToItsNode(t *testing.T) {
	for key, want := range map[string]string{v1.LabelHostname: "a", v1.LabelTopologyZone: ""} {
		term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: key, Operator: v1.NodeSelectorOpIn, Values: []string{"a"}}}}
		pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}}}}
		if got := ShutsOut(&v1.Pod{}, driver, nil, pv); got != want {
			t.Errorf("%s: %q", key, got)
		}
	}
}
