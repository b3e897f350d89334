package failover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestForecastEndsWithItsContext(t *testing.T) {
	run(t, plantest.Cluster(), func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if pods, err := r.c.Forecast(ctx, []string{"n1"}); !errors.Is(err, context.Canceled) {
			t.Errorf("%+v, %v", pods, err)
		}
	})
}

// The race detector judges what the forecasts share with the decisions.
func TestForecastsBesideDecisionsUseNoneOfTheRate(t *testing.T) {
	run(t, plantest.Cluster("policy moves-per-minute=1 max-failing-nodes=100%", "volume more", "attached more n2", "pod db-1 on=n2 uses=more"), func(t *testing.T, r *rig) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 4 {
			wg.Go(func() {
				for range 10 {
					if pods, err := r.c.Forecast(t.Context(), []string{"n1", "n2"}); err != nil || len(pods) != 2 {
						t.Errorf("%+v, %v", pods, err)
					}
					time.Sleep(debounce)
				}
			})
		}
		time.Sleep(2 * debounce)
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
	})
}

func TestPendingMoves(t *testing.T) {
	for name, tc := range map[string]struct {
		lines []string
		want  string
	}{
		"a move is hacontroller's to show": {nil, ""},
		"observed":                         {[]string{"policy mode=observe"}, "Observed MayMove n1 [default/db-0] [data]"},
		"refused":                          {[]string{"pod db-0 on=n1 uses=data" + plantest.OptOut}, "Refused OptedOut n1 [default/db-0] [data]"},
		"unconfirmed":                      {[]string{"verdict data n1 unconfirmed"}, "Waiting Unconfirmed n1 [default/db-0] [data]"},
		"Kubernetes has time to detach":    {[]string{"policy fence=none", "remove pod db-0"}, "Waiting NoUser n1 [] [data]"},
		"degraded":                         {[]string{"verdict data n1 state=Degraded"}, ""},
		"kept by a neighbour": {
			[]string{"policy fence=network", "node n1 not-ready", "verdict data n1 source=node", "volume more", "pod db-1 on=n1 uses=more" + plantest.OptOut},
			"Refused NeighbourOptedOut n1 [default/db-0] [data]",
		},
		"one for a closure": {
			[]string{"volume more", "attached more n1", "verdict more n1", "pod db-0 on=n1 uses=data,more owner=none"}, "Refused OwnerlessPod n1 [default/db-0] [data more]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Base(tc.lines...)
			run(t, w, func(t *testing.T, r *rig) {
				r.health.set(w.ListVerdicts()...)
				r.awaitReconcile()
				var got string
				for _, pending := range r.c.Plan().Pending() {
					m := pending.Word(move.Subject{})
					got += fmt.Sprintf("%s %s %s %v %v", m.Step, m.Reason, m.Node, m.Pods, m.Volumes)
				}
				if got != tc.want {
					t.Errorf("%q, want %q", got, tc.want)
				}
			})
		})
	}
}
