package move

import (
	"strings"
	"testing"
)

func TestNoWayOutHasAConfirmationThatFailsOrHarms(t *testing.T) {
	for _, row := range rows {
		for _, s := range []Subject{{Confirmable: true, SharedDisk: true}, {NodeDeleted: true}} {
			s.Node, s.Blocked = "n1", true
			if remedy, command := row.Reason.WayOut(s); NamesConfirmOff(remedy + command) {
				t.Errorf("%s for %+v: %s: %s", row.Reason, s, remedy, command)
			}
		}
		if remedy, command := row.Reason.WayOut(Subject{Node: "n1", Blocked: true}); NamesConfirmOff(command) || strings.Contains(remedy, "off NODE") {
			t.Errorf("%s for a node that responds: %s: %s", row.Reason, remedy, command)
		}
	}
}

func TestConfirmationIsTheWayPastALimit(t *testing.T) {
	for _, r := range []Reason{BreakerOpen, BreakerHalfOpen, WorkloadBackoff, "CordonedNotOff"} {
		if _, command := r.WayOut(Subject{Node: "n1", Confirmable: true}); command != confirmOff+" n1" {
			t.Errorf("%s has the command %q", r, command)
		}
	}
}
