package topology

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

// An unknown key is an error. An unknown value may belong to a future node.
func TestUnknownTopologyKeysAreRejected(t *testing.T) {
	table(t, []requirementsCase{
		{name: "unknown key", cluster: zones(), allowed: "typo=a", err: `have the keys ["typo"]`},
		{name: "unknown key in each term", cluster: zones(), allowed: "typo=a|b;zone=a,typo=c", err: `have the keys ["typo"]`},
		{name: "unknown key beside a known one", cluster: zones(), allowed: "typo=a;zone=a", want: "typo=a; zone=a"},
		{name: "unknown value", cluster: zones(), allowed: "zone=new", want: "zone=new"},
		{name: "label that the driver does not report", cluster: of("n1 zone=a,region=r zone"), allowed: "region=r", want: "region=r"},
	})
}

func TestCheckPlaceComparesCommonKeys(t *testing.T) {
	at := func(labels ...string) (topologies []*csi.Topology) {
		for _, l := range labels {
			topologies = append(topologies, &csi.Topology{Segments: pairs(l)})
		}
		return topologies
	}
	for name, c := range map[string]struct {
		requested, is []*csi.Topology
		refused       bool
	}{
		"one of those requested":     {at("zone=a", "zone=b"), at("zone=b"), false},
		"elsewhere":                  {at("zone=a", "zone=b"), at("zone=c"), true},
		"there and elsewhere":        {at("zone=a"), at("zone=c", "zone=a"), false},
		"another rack of the zone":   {at("zone=a,rack=1"), at("zone=a,rack=2"), true},
		"the whole zone of the rack": {at("zone=a,rack=1"), at("zone=a"), false},
		"a rack of the zone":         {at("zone=a"), at("zone=a,rack=2"), false},
		"nothing requested":          {nil, at("zone=a"), false},
		"the driver reports nothing": {at("zone=a"), nil, false},
		"everywhere":                 {at("zone=a"), []*csi.Topology{{}}, false},
	} {
		if err := CheckPlace(c.requested, c.is); (err != nil) != c.refused {
			t.Errorf("%s: %v, want refused: %v", name, err, c.refused)
		}
	}
}
