package coverage

import (
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
)

const version1 = `{"version":1,"holder":"a","term":3,"mode":"off","fence":"none"}`

func heldBy(holder string, term int32) *coordinationv1.Lease {
	return &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseTransitions: &term}}
}

func TestStoredFormat(t *testing.T) {
	lease := heldBy("a", 3)
	Statement{Mode: ModeOff, Fence: NoFence}.Write(lease)
	if got := lease.Annotations["ha-sidecar.io/statement"]; got != version1 {
		t.Errorf("the annotation is %s", got)
	}
}

func TestOnlyTheLastHoldersStatementCounts(t *testing.T) {
	for name, c := range map[string]struct {
		lease  *coordinationv1.Lease
		value  string
		counts bool
	}{
		"its author leads":             {heldBy("a", 3), version1, true},
		"its author has stopped":       {heldBy("", 3), version1, true},
		"a further field":              {heldBy("a", 3), strings.Replace(version1, "{", `{"new":1,`, 1), true},
		"an older release leads":       {heldBy("b", 4), version1, false},
		"an older release has stopped": {heldBy("", 4), version1, false},
		"another holder in that term":  {heldBy("b", 3), version1, false},
		"a later version":              {heldBy("a", 3), strings.Replace(version1, "1", "2", 1), false},
		"a field of the wrong type":    {heldBy("a", 3), strings.Replace(version1, `"none"`, "0", 1), false},
		"no statement":                 {&coordinationv1.Lease{}, "", false},
	} {
		c.lease.Annotations = map[string]string{StatementAnnotation: c.value}
		if got := StatementOf(c.lease); got.KeepsPods() == c.counts || got.HasFence() == c.counts {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
