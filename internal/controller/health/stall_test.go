package health

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The node monitor's reports about volume "vol".
var (
	volStalls = volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: &volume.Condition{
		Kind: volume.Inaccessible, Reason: "NotResponding", Message: "the volume does not respond within 15s",
	}}
	volFails = volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: noDevice}
	volWorks = volume.VolumeReport{Handles: []volume.Handle{"vol"}}
)

func (r *fixture) wantStalled(want bool) {
	r.t.Helper()
	if v := r.monitor.Verdicts(); len(v) != 1 || !v[0].Confirmed || v[0].Stalled != want {
		r.t.Fatalf("verdicts %+v, want one that is confirmed and has Stalled=%v", v, want)
	}
}

// confirmReport has the node monitor write a report, and waits until it is confirmed.
func (r *fixture) confirmReport(report volume.VolumeReport) {
	r.renew("n1")
	r.monitorReports(report)
	r.waitRenewing(DefaultConfirmAfter + time.Second)
}

func TestStallIsReportedAtOnce(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.renew("n1")
		r.monitorReports(volStalls)
		r.wantEvents("Warning VolumeConditionAbnormal The volume is stalled from node n1 (NotResponding)")
		r.waitRenewing(time.Minute)
		r.wantStalled(true)
		r.wantEvents()
		r.monitorReports(volWorks)
		r.wantVerdicts()
		r.wantEvents("Normal VolumeConditionNormal")
	})
}

func TestErrorEndsThePatienceWithAStall(t *testing.T) {
	t.Run("from the node monitor, even if the volume then stalls again", func(t *testing.T) {
		run(t, nil, baseObjects(), func(r *fixture) {
			r.confirmReport(volStalls)
			r.monitorReports(volFails)
			r.wantStalled(false)
			r.monitorReports(volStalls)
			r.wantStalled(false)
		})
	})
	t.Run("from the kubelet, once it is confirmed", func(t *testing.T) {
		run(t, nil, baseObjects(), func(r *fixture) {
			r.confirmReport(volStalls)
			r.setPod(newPod("p", "n1", "pv", pathsLost))
			r.wantStalled(true)
			r.waitRenewing(DefaultConfirmAfter + time.Second)
			r.wantStalled(false)
		})
	})
	t.Run("but not one that was never confirmed", func(t *testing.T) {
		run(t, nil, baseObjects(), func(r *fixture) {
			r.monitorReports(volFails)
			r.confirmReport(volStalls)
			r.wantStalled(true)
		})
	})
}

// A stall may end at any moment, so only a node monitor that keeps reporting it shows that it lasts.
func TestStallThatIsNoLongerReportedDoesNotLast(t *testing.T) {
	t.Run("the monitor has stopped", func(t *testing.T) {
		run(t, nil, baseObjects(), func(r *fixture) {
			r.confirmReport(volStalls)
			r.waitRenewing(100 * time.Second)
			r.wantVerdicts(unconfirmedOnN1)
			r.renew("n1") // the kubelet's renewal says nothing about the stall
			r.flush()
			r.wantVerdicts(unconfirmedOnN1)
			r.monitorReports(volStalls)
			r.wantStalled(true)
		})
	})
	t.Run("the monitor was restarted", func(t *testing.T) {
		run(t, nil, baseObjects(), func(r *fixture) {
			r.confirmReport(volStalls)
			r.monitorReports()
			r.wantVerdicts(suspectOnN1)
		})
	})
}
