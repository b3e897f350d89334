package placement

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestNarrowLeavesOutOnlyNodesThatDoNotFit(t *testing.T) {
	zone := func(op v1.NodeSelectorOperator, zones ...string) v1.NodeSelectorTerm {
		return v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelTopologyZone, Operator: op, Values: zones}}}
	}
	inA, all := zone(v1.NodeSelectorOpIn, "a"), []string{"new", "old"}
	for name, tc := range map[string]struct {
		terms []v1.NodeSelectorTerm
		edit  func(*fixture)
		want  []string
	}{
		"no constraint":       {want: all},
		"a node selector":     {edit: func(s *fixture) { s.db.Spec.NodeSelector = map[string]string{v1.LabelHostname: "new"} }, want: all[:1]},
		"an unknown label":    {edit: func(s *fixture) { s.db.Spec.NodeSelector = map[string]string{"disk": ""} }},
		"a volume in a zone":  {terms: []v1.NodeSelectorTerm{inA}, want: all[1:]},
		"in two zones":        {terms: []v1.NodeSelectorTerm{zone(v1.NodeSelectorOpIn, "a", "b")}, want: all},
		"in two terms":        {terms: []v1.NodeSelectorTerm{inA, zone(v1.NodeSelectorOpIn, "b")}, want: all},
		"not in a zone":       {terms: []v1.NodeSelectorTerm{zone(v1.NodeSelectorOpNotIn, "a")}, want: all},
		"an ephemeral volume": {terms: []v1.NodeSelectorTerm{inA}, edit: (*fixture).makeEphemeral, want: all},
		"an in-tree volume":   {terms: []v1.NodeSelectorTerm{inA}, edit: func(s *fixture) { s.makeInTree("b") }, want: all},
	} {
		s := newFixture()
		if tc.terms != nil {
			s.pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: tc.terms}}
		}
		if tc.edit != nil {
			tc.edit(s)
		}
		g := New(s.Static).Group([]*v1.Pod{s.db}, nil)
		got := g.Narrow(all)
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
		for _, node := range all {
			if !slices.Contains(got, node) && g.Misfit(node) == "" {
				t.Errorf("%s: %s is left out, and fits", name, node)
			}
		}
	}
}
