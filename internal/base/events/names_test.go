package events

import "testing"

func TestOnlyAnObjectOfAnotherNamespaceIsFound(t *testing.T) {
	for message, want := range map[string]bool{
		"pod bank/db-0 has opted out":                                   true,
		"pod shop/db-0 shares a disk with bank/db-1":                    true,
		"ha-sidecar.io/failover=disabled on claim bank/data":            true,
		"there is no Namespace bank, which may opt out":                 true,
		"pod shop/db-0 has opted out":                                   false,
		"annotate that pod's Namespace ha-sidecar.io/fence-veto=ignore": false,
		"annotate the pod ha-sidecar.io/allow-unsafe-volumes=true":      false,
	} {
		if got := NamesOtherNamespace(message, "shop"); got != want {
			t.Errorf("%q: got %t", message, got)
		}
	}
}
