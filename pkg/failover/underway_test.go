package failover

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

func TestLeavingNamesOnlyMovesThatPassedTheLimits(t *testing.T) {
	for name, test := range map[string]struct {
		move  plannedMove
		brake Brake
		want  int
	}{
		"allowed":            {want: 1},
		"being fenced":       {move: plannedMove{findings: because(CodeInProgress, "")}, want: 1},
		"being switched off": {move: plannedMove{findings: because(CodePowerOff, ""), ordersFence: true}, want: 1},
		"rate limited":       {move: plannedMove{findings: because(CodeRateLimited, "")}},
		"refused":            {move: plannedMove{findings: because(CodeNoFence, "")}},
		"a trial":            {brake: Brake{Breaker: Breaker{Open: true}}},
		"too many nodes":     {brake: Brake{Failing: []string{"a", "b"}, Limit: 1}},
	} {
		test.move.closure = &closure{pods: []*podView{{pod: &v1.Pod{}}}}
		node := &nodePlan{state: nodestate.State{Heartbeat: nodestate.Failed}, moves: []*plannedMove{&test.move}}
		c := &Controller{cfg: Config{Policy: Policy{Mode: ModeEnforce}}}
		c.publish(published{plan: plan{nodes: map[string]*nodePlan{"a": node}}, decision: Decision{Brake: test.brake}})
		if pods, _ := c.Leaving(); len(pods["a"]) != test.want {
			t.Errorf("%s: %d pods leave, want %d", name, len(pods["a"]), test.want)
		}
	}
}
