package failover

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestVolumesOfAnotherDriverInTheSameStorage(t *testing.T) {
	const share, attached = "volume share modes=RWX driver=" + otherDriver, "attached share n1 driver=" + otherDriver
	offered := func(ago time.Duration) string {
		return attached + " annotation=" + peerfence.Offered.Key + "=" + peerfence.Offered.Value(noon.Add(-ago))
	}
	for name, tc := range map[string]struct {
		lines    []string
		forecast string
		peers    int
	}{
		"its sidecar offers a fence": {[]string{usesBoth, offered(time.Minute)}, "Moves Fence", 1},
		"its sidecar is gone":        {[]string{usesBoth, offered(time.Hour)}, "Blocked UnsafeVolume", 0},
		"it has no fence":            {[]string{usesBoth}, "Blocked UnsafeVolume", 0},
		"its pod has opted out":      {[]string{"pod web on=n1 uses=share" + optOut}, "Blocked NeighbourOptedOut", 0},
		"that is another storage":    {[]string{share + " without-cluster", "pod web on=n1 uses=share" + optOut}, "Moves Fence", 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := base("node n1 not-ready", "verdict data n1 source=node", share, attached).add(tc.lines...)
			s := w.snapshot()
			s.Fences = []volume.FenceOffer{{Scope: volume.ScopeDriver, HasPeers: true}}
			pods, _ := forecast(t.Context(), s, w.now, []string{"n1"})
			if got := renderOutcome(pods[0].DeadNode); got != tc.forecast || len(pods[0].FencedByPeers) != tc.peers {
				t.Errorf("the forecast is %s, with peers for %v", got, pods[0].FencedByPeers)
			}
			p, _ := makePlan(s, w.now)
			if moved := movedPods(p.decision()); slices.Contains(moved, "db-0") != (tc.forecast == "Moves Fence") {
				t.Errorf("%v move", moved)
			}
		})
	}
}
