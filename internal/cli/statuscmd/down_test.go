package statuscmd

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var failingPowerOff = status.Outage{
	Namespace: "shop", Name: "db-0", Claims: []string{"data-db-0"}, Node: "worker-5", Failure: status.DeadNode, Since: now.Add(-5 * time.Minute),
	Step: status.Fencing, Blocked: true, Reason: "PowerOff", Message: "the node does not respond, and its machine must be off before its pods move",
	LastError: "fence_redfish off: connection timed out", Remedy: "check that the machine is off, and confirm that", Command: "kubectl ha-sidecar confirm-off worker-5",
}

func TestPodThatIsDownIsListedOnceAndFailsTheCommand(t *testing.T) {
	reports := []status.Report{sidecarReport(protectedPod), clusterReport(protectedPod)}
	reports[0].Instance.Outages = []status.Outage{{Namespace: "shop", Name: "db-0", Step: status.Refused, Blocked: true}}
	reports[1].Instance.Outages = []status.Outage{failingPowerOff}
	for range 2 {
		slices.Reverse(reports)
		other := subject{namespace: "kafka"}
		if s := join(reports, other); len(s.Down) != 0 || s.DownElsewhere != 1 || exitCode(s, other) != 0 {
			t.Errorf("in another namespace: %+v", s)
		}
		if s, code := Summarize(reports); code != exitUnprotected || len(s.Down) != 1 || s.Down[0].LastError == "" {
			t.Errorf("exit code %d with %+v", code, s.Down)
		}
	}
}

func TestRefusalOfTheInstallationThatHasAFenceIsShown(t *testing.T) {
	for _, ofSidecar := range []string{"NoFence", "AttachNotRequired"} {
		reports := []status.Report{sidecarReport(), clusterReport()}
		for i, reason := range []string{ofSidecar, "NoPowerFence"} {
			reports[i].Instance.Outages = []status.Outage{{Namespace: "shop", Name: "db-0", Step: status.Refused, Blocked: true, Reason: reason}}
		}

		for range 2 {
			slices.Reverse(reports)
			if down := joinOutages(reports); len(down) != 1 || down[0].Reason != "NoPowerFence" {
				t.Errorf("beside %s: %+v", ofSidecar, down)
			}
		}
	}
}
