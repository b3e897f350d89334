package localdisks

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestWhichVolumesAreLocal(t *testing.T) {
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1.internal"}, Spec: v1.NodeSpec{ProviderID: "aws:///a/i-1"}}
	node.Labels = map[string]string{v1.LabelHostname: "n1", v1.LabelTopologyZone: "a", "topolvm/node": "n1.internal", "instance": "i-1", "rack": "4"}
	local, csi := v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{}}, v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{}}
	for name, tc := range map[string]struct {
		source     v1.PersistentVolumeSource
		key, value string
		unused     bool
		want       bool
	}{
		"local":                    {source: local, key: v1.LabelHostname, value: "n1", want: true},
		"local, by any label":      {source: local, key: "rack", value: "4", want: true},
		"local to another node":    {source: local, key: v1.LabelHostname, value: "n2"},
		"local, and never claimed": {source: local, key: v1.LabelHostname, value: "n1", unused: true},
		"a host path":              {source: v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{}}, key: "metadata.name", value: "n1.internal", want: true},
		"CSI, by the node's name":  {source: csi, key: "topolvm/node", value: "n1.internal", want: true},
		"CSI, by the instance":     {source: csi, key: "instance", value: "i-1", want: true},
		"CSI, in a zone":           {source: csi, key: v1.LabelTopologyZone, value: "a"},
		"CSI, in a rack":           {source: csi, key: "rack", value: "4"},
	} {
		term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: tc.key, Operator: v1.NodeSelectorOpIn, Values: []string{tc.value}}}}
		pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{
			PersistentVolumeSource: tc.source, NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}},
		}}
		if !tc.unused {
			pv.Spec.ClaimRef = &v1.ObjectReference{}
		}
		if got := len(Index([]*v1.PersistentVolume{pv}).LocalTo(node)) > 0; got != tc.want {
			t.Errorf("%s: local is %t", name, got)
		}
	}
}
