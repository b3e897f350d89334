package move

import (
	"strings"
	"testing"
)

func TestNoWayOutHasAConfirmationThatFailsOrHarms(t *testing.T) {
	for _, row := range rows {
		for _, s := range []Subject{{Confirmable: true, SharedDisk: true}, {NodeDeleted: true}} {
			s.Node = "n1"
			if remedy, command := (Finding{Reason: row.Reason}).WayOut(s); strings.Contains(remedy+command, "confirm-off") {
				t.Errorf("%s for %+v: %s: %s", row.Reason, s, remedy, command)
			}
		}
		if remedy, command := (Finding{Reason: row.Reason}).WayOut(Subject{Node: "n1"}); strings.Contains(command, "confirm-off") || strings.Contains(remedy, "off NODE") {
			t.Errorf("%s for a node that responds: %s: %s", row.Reason, remedy, command)
		}
	}
}

func TestConfirmationIsTheWayPastALimit(t *testing.T) {
	for _, r := range []Reason{BreakerOpen, BreakerHalfOpen, WorkloadBackoff, CordonedNotOff} {
		if _, command := (Finding{Reason: r}).WayOut(Subject{Node: "n1", Confirmable: true}); command != ConfirmOff+" n1" {
			t.Errorf("%s has the command %q", r, command)
		}
	}
}

// Rows are printed where nothing is known of the node.
func TestNoRowAdvisesAConfirmation(t *testing.T) {
	for _, row := range rows {
		if strings.Contains(row.Remedy+row.Reason.Forecast().Remedy+row.Reason.Explain(""), "confirm-off") {
			t.Errorf("the row of %s names confirm-off: list the reason in leadsToOff", row.Reason)
		}
	}
}
