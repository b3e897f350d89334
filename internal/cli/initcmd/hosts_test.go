package initcmd

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestVolumeWithAlternativesIsNotTakenForLocal(t *testing.T) {
	term := func(operator v1.NodeSelectorOperator, hosts ...string) v1.NodeSelectorTerm {
		return v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: operator, Values: hosts}}}
	}

	for name, terms := range map[string][]v1.NodeSelectorTerm{
		"two values":    {term(v1.NodeSelectorOpIn, "n1", "n2")},
		"two terms":     {term(v1.NodeSelectorOpIn, "n1"), term(v1.NodeSelectorOpIn, "n2")},
		"all but a few": {term(v1.NodeSelectorOpNotIn, "n9")},
	} {
		t.Run(name, func(t *testing.T) {
			wantOutput(t, func(w *world) {
				w.nodes(3, "n#", "")
				w.driver("csi.example.com", true, "fast")
				_, pv := w.database("db-0", "n1", "csi.example.com")
				pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: terms}}
			}, "What stays unprotected", "no other node can use the volume")
		})
	}
}
