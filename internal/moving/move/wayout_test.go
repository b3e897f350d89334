package move

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestNoWayOutHasAConfirmationThatFailsOrHarms(t *testing.T) {
	for _, row := range rows {
		for _, s := range []Subject{{Confirmable: true, Veto: "a shared disk", Precaution: "scale to zero"}, {NodeDeleted: true}} {
			s.Node = "n1"
			if remedy, command := (Finding{Reason: row.Reason}).WayOut(s, &v1.Pod{}); strings.Contains(remedy+command, "confirm-off") {
				t.Errorf("%s for %+v: %s: %s", row.Reason, s, remedy, command)
			}
		}
		if remedy, command := (Finding{Reason: row.Reason}).WayOut(Subject{Node: "n1"}, &v1.Pod{}); strings.Contains(command, "confirm-off") || strings.Contains(remedy, "off NODE") {
			t.Errorf("%s for a node that responds: %s: %s", row.Reason, remedy, command)
		}
	}
}

func TestConfirmationIsTheWayPastALimit(t *testing.T) {
	for _, r := range []Reason{BreakerOpen, BreakerHalfOpen, WorkloadBackoff, CordonedNotOff} {
		if _, command := (Finding{Reason: r}).WayOut(Subject{Node: "n1", Confirmable: true}, &v1.Pod{}); command != ConfirmOff+" n1" {
			t.Errorf("%s has the command %q", r, command)
		}
	}
}

// Rows are printed where nothing is known of the node.
func TestNoRowAdvisesAConfirmation(t *testing.T) {
	for _, row := range rows {
		if strings.Contains(row.Remedy+row.Reason.Forecast().Remedy+Finding{Reason: row.Reason}.EventMessage(Subject{}), "confirm-off") {
			t.Errorf("the row of %s names confirm-off: set EndsIfOff instead", row.Reason)
		}
	}
}

func TestNoWayOutStopsAMachineThatTheControlPlaneNeeds(t *testing.T) {
	for _, row := range rows {
		for _, silent := range []bool{false, true} {
			s := Subject{Node: "n1", Confirmable: silent, Spared: "etcd needs it", FailedPeer: "node n0 is not Ready"}
			remedy, command := (Finding{Reason: row.Reason}).WayOut(s, &v1.Pod{})
			if command != "" || strings.Contains(remedy, "reboot") || strings.Contains(remedy, "sure that the machine is off") {
				t.Errorf("%s: %s: %s", row.Reason, remedy, command)
			}
		}
	}
}

func TestNoWaitAdvisesStoppingAMachineThatHasTimeToReturn(t *testing.T) {
	for _, r := range []Reason{PowerOffDelayed, Maintenance, AwaitingReconnect} {
		if remedy := (Finding{Reason: r}).RemedyFor(Subject{Node: "n1", Confirmable: true}); strings.Contains(remedy, ConfirmOff) {
			t.Errorf("%s: %s", r, remedy)
		}
	}
}

func TestRemedyForAnotherNodeAlsoEndsThePause(t *testing.T) {
	remedy, command := Finding{Reason: Paused}.WayOutWith(Finding{Reason: "NowhereToGo"}, Subject{Node: "n1", Confirmable: true}, &v1.Pod{})
	if command != "" || !strings.Contains(remedy, "a node that fits") || !strings.Contains(remedy, "remove annotation") {
		t.Errorf("%s: %s", remedy, command)
	}
}

func TestNoRemedyUncordonsANodeThatMustNotBeSwitchedOff(t *testing.T) {
	s := Subject{Node: "n1", Confirmable: true, NodeCordoned: true, Spared: "etcd needs it"}
	for _, row := range rows {
		if row.Effect != Delays || !row.EndsIfOff {
			continue
		}
		if remedy, command := (Finding{Reason: row.Reason}).WayOut(s, &v1.Pod{}); strings.Contains(remedy+command, "uncordon") {
			t.Errorf("%s: %s: %s", row.Reason, remedy, command)
		}
	}
}

func TestNoRemedyDeclaresAFenceWithoutItsTest(t *testing.T) {
	for _, row := range rows {
		for _, s := range []Subject{{}, {Sidecar: true}} {
			for _, remedy := range []string{s.Reword(row.Remedy), s.Reword(row.Prevention)} {
				declares := strings.Contains(remedy, "cluster.fences") || strings.Contains(remedy, "failover.fence ") || strings.Contains(remedy, "failover.fence)")
				if declares && !strings.Contains(remedy, "fence test") {
					t.Errorf("%s: %s", row.Reason, remedy)
				}
			}
		}
	}
}
