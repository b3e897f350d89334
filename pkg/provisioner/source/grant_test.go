package source

import "testing"

func TestGrantPermitsOnlyWhatItNames(t *testing.T) {
	from, to := grantFrom{Kind: Claim, Namespace: "ns"}, grantTo{snapshotGroup, Snapshot, "snap"}
	for name, c := range map[string]struct {
		from grantFrom
		to   grantTo
		want bool
	}{
		"the snapshot":                {from, to, true},
		"all snapshots":               {from, grantTo{snapshotGroup, Snapshot, ""}, true},
		"another snapshot":            {from, grantTo{snapshotGroup, Snapshot, "other"}, false},
		"a claim of that name":        {from, grantTo{"", Claim, "snap"}, false},
		"another group's snapshot":    {from, grantTo{"example.com", Snapshot, "snap"}, false},
		"from another namespace":      {grantFrom{Kind: Claim, Namespace: "other"}, to, false},
		"from routes":                 {grantFrom{Kind: "HTTPRoute", Namespace: "ns"}, to, false},
		"from another group's claims": {grantFrom{"example.com", Claim, "ns"}, to, false},
	} {
		var grant referenceGrant
		grant.Spec.From, grant.Spec.To = []grantFrom{c.from}, []grantTo{c.to}
		if got := grant.permits(pending("new"), key{Snapshot, "elsewhere", "snap"}); got != c.want {
			t.Errorf("%s: permits() = %t, want %t", name, got, c.want)
		}
	}
}
