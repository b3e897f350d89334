package plan_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestVolumesOfAnotherDriverInTheSameStorage(t *testing.T) {
	const share, attached = "volume share modes=RWX driver=" + plantest.OtherDriver, "attached share n1 driver=" + plantest.OtherDriver
	offered := func(ago time.Duration) string {
		return attached + " annotation=" + peerfence.Offered.Key + "=" + peerfence.Offered.Value(plantest.Noon.Add(-ago))
	}
	for name, tc := range map[string]struct {
		lines    []string
		forecast string
		peers    int
	}{
		"its sidecar offers a fence": {[]string{usesBoth, offered(time.Minute)}, "Moves Fence", 1},
		"its sidecar is gone":        {[]string{usesBoth, offered(time.Hour)}, "Blocked UnsafeVolume", 0},
		"it has no fence":            {[]string{usesBoth}, "Blocked UnsafeVolume", 0},
		"its pod has opted out":      {[]string{"pod web on=n1 uses=share" + plantest.OptOut}, "Blocked NeighbourOptedOut", 0},
		"that is another storage":    {[]string{share + " without-cluster", "pod web on=n1 uses=share" + plantest.OptOut}, "Moves Fence", 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Base("node n1 not-ready", "verdict data n1 source=node", share, attached).Add(tc.lines...)
			s := w.Snapshot()
			s.Fences = []volume.FenceOffer{{Scope: volume.ScopeDriver, HasPeers: true}}
			pods, _ := plan.Forecast(t.Context(), s, w.Now, []string{"n1"})
			if got := plantest.RenderOutcome(pods[0].DeadNode); got != tc.forecast || len(pods[0].FencedByPeers) != tc.peers {
				t.Errorf("the forecast is %s, with peers for %v", got, pods[0].FencedByPeers)
			}
			if moved := movedPods(plantest.Decide(s, w.Now)); slices.Contains(moved, "db-0") != (tc.forecast == "Moves Fence") {
				t.Errorf("%v move", moved)
			}
		})
	}
}
