package plan_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestStallIsActedOnAfterItsTimeout(t *testing.T) {
	const pod, class = "pod db-0 on=n1 uses=data", "class san"
	for name, tc := range map[string]struct {
		lines []string
		want  time.Duration
	}{
		"by default":                 {nil, 2 * time.Minute},
		"of the class":               {[]string{class + plantest.StallTimeoutIs + "10m"}, 10 * time.Minute},
		"of the pod, over the class": {[]string{class + plantest.StallTimeoutIs + "10m", pod + plantest.StallTimeoutIs + "_30S_"}, 30 * time.Second},
		"the longest of two pods":    {[]string{pod + plantest.StallTimeoutIs + "30s", "pod db-1 on=n1 uses=data" + plantest.StallTimeoutIs + "5m"}, 5 * time.Minute},
		"without a pod":              {[]string{class + plantest.StallTimeoutIs + "10m", "remove pod db-0"}, 10 * time.Minute},
		"of the class, if the pod's is invalid": {
			[]string{class + plantest.StallTimeoutIs + "10m", pod + plantest.StallTimeoutIs + "30"}, 10 * time.Minute,
		},
		"by default, if the class's is invalid": {[]string{class + plantest.StallTimeoutIs + "-1s"}, 2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Cluster("volume data class=san", "verdict data n1 stalled age=0s").Add(tc.lines...)
			w.Decide()
			w.Now = plantest.Noon.Add(tc.want - time.Second)
			d := w.Decide()
			wantAnswer(t, d, "data", move.Delays, move.Stalled)
			if w.Now = w.Now.Add(time.Second); !d.Due.Equal(w.Now) {
				t.Errorf("the next decision is at %v, want %v", d.Due, w.Now)
			}
			wantAnswer(t, w.Decide(), "data", move.Permits)
		})
	}
}

func TestStallTimeoutOfZeroDoesNotWait(t *testing.T) {
	wantAnswer(t, plantest.Cluster("verdict data n1 stalled", "pod db-0 on=n1 uses=data"+plantest.StallTimeoutIs+"0").Decide(), "data", move.Permits)
}

// Only the first answer about a closure is sent, and here that is the one about the stall.
func TestErrorMovesAPodWhoseOtherVolumeStalls(t *testing.T) {
	d := plantest.Cluster("volume log", "attached log n1", "pod db-0 on=n1 uses=data,log", "verdict data n1 stalled", "verdict log n1").Decide()
	if !slices.ContainsFunc(d.Answers, func(a plantest.Answer) bool { return a.Leads && a.Action == move.Permits }) {
		t.Errorf("nothing is sent: %+v", d.Answers)
	}
}

func TestNewLeaderContinuesTheMoveOfAStalledVolume(t *testing.T) {
	for pv, want := range map[string]move.Effect{"data": move.Permits, "other": move.Delays} {
		hold := ` annotation=` + volume.HoldKey(plantest.Driver) + `={"volumes":[{"pv":"` + pv + `"}]}`
		wantAnswer(t, plantest.Cluster("node n1 held"+hold, "verdict data n1 stalled").Decide(), "data", want)
	}
}

// An array's takeover stalls all nodes, and their monitors report it one after the other.
func TestStallOfManyNodes(t *testing.T) {
	takeover := func() *plantest.World {
		w := plantest.Cluster("verdict data n1 stalled age=20s", "volume b", "pod b-0 on=n2 uses=b", "attached b n2", "verdict b n2 stalled age=10s")
		if d := w.Decide(); d.Breaker.State != status.BreakerClosed || len(movedFrom(d)) > 0 {
			t.Fatalf("the breaker is %s, and pods leave %v", d.Breaker.State, movedFrom(d))
		}
		return w
	}
	t.Run("delays no later failover if it ends in time", func(t *testing.T) {
		wantAnswer(t, takeover().Add("remove verdict b n2", "verdict data n1").Decide(), "data", move.Permits)
	})
	t.Run("is a mass failure if it lasts", func(t *testing.T) {
		w := takeover()
		w.Now = w.Now.Add(100 * time.Second)
		wantAnswer(t, w.Decide(), "data", move.Delays, move.StormSuspected)
		w.Now = w.Now.Add(10 * time.Second)
		wantAnswer(t, w.Decide(), "data", move.Delays, move.BreakerOpen)
	})
	t.Run("is not the failure of the node that sees an error first", func(t *testing.T) {
		wantAnswer(t, takeover().Add("verdict data n1").Decide(), "data", move.Delays, move.StormSuspected)
	})
}
