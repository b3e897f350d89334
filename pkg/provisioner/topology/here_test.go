package topology

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	v1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"
)

func here(t *testing.T, segments map[string]string) *Here {
	t.Helper()
	h, err := NewHere(segments)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestRequirementsOfOneNode(t *testing.T) {
	h := here(t, map[string]string{"zone": "a", "node": "n1"})
	only := []*csi.Topology{{Segments: map[string]string{"zone": "a", "node": "n1"}}}
	for name, c := range map[string]struct {
		allowed []v1.TopologySelectorTerm
		fails   string
	}{
		"any":                {},
		"empty terms":        {allowed: []v1.TopologySelectorTerm{{}}},
		"the node's zone":    {allowed: allowed("zone=b|a")},
		"one of the terms":   {allowed: allowed("zone=b;node=n1")},
		"another zone":       {allowed: allowed("zone=b"), fails: "none of the allowedTopologies"},
		"a key it has not":   {allowed: allowed("rack=1"), fails: "none of the allowedTopologies"},
		"nothing can fulfil": {allowed: allowed("zone="), fails: "admit no node at all"},
	} {
		got, err := h.Requirements("data-0", c.allowed, "node-1")
		if c.fails != "" {
			if err == nil || !strings.Contains(err.Error(), c.fails) {
				t.Errorf("%s: %v, %v; want an error with %q", name, got, err, c.fails)
			}
			continue
		}
		want := &csi.TopologyRequirement{Requisite: only, Preferred: only}
		if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", name, err, diff)
		}
	}
}

func TestNewHereRejectsInvalidTopology(t *testing.T) {
	for want, segments := range map[string]map[string]string{
		"reports no topology":     nil,
		"not a valid label key":   {"a b": "x"},
		"not a valid label value": {"zone": "a b"},
	} {
		if _, err := NewHere(segments); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NewHere(%v) = %v, want %q", segments, err, want)
		}
	}
}

// A volume belongs to the node exactly if its topology is a subset of the node's.
func TestVolumesBelongToTheirNode(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		label := rapid.StringMatching(`[a-c]`)
		mine := rapid.MapOfN(label, label, 1, 3).Draw(t, "mine")
		h, err := NewHere(mine)
		if err != nil {
			t.Fatal(err)
		}
		reported := map[string]string{}
		for key, value := range mine {
			if rapid.Bool().Draw(t, "reported "+key) {
				reported[key] = value
			}
		}
		if !h.Has(NodeAffinity([]*csi.Topology{{Segments: reported}})) {
			t.Fatalf("a volume at %v is not that of the node at %v", reported, mine)
		}
		other := rapid.MapOfN(label, label, 1, 3).Draw(t, "other")
		usable := true
		for key, value := range other {
			usable = usable && mine[key] == value
		}
		if got := h.Has(NodeAffinity([]*csi.Topology{{Segments: other}})); got != usable {
			t.Fatalf("Has() = %v for a volume at %v and the node at %v", got, other, mine)
		}
	})
}
