package model

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

func TestOperatorsPodHasTimeToStepDownOnlyIfItMayStillRun(t *testing.T) {
	detach := setup{detachFence: true, noPower: true}
	for name, tc := range map[string]struct {
		setup    setup
		filtered bool
		fail     func(*machine)
		after    time.Duration
	}{
		"the kubelet has exited":      {setup: detach, fail: stopKubelet, after: monitorGrace + time.Minute + move.StepDownTime},
		"the kubelet hangs":           {setup: detach, fail: hangKubelet, after: monitorGrace + move.StepDownTime},
		"the port cannot be checked":  {setup: detach, filtered: true, fail: stopKubelet, after: monitorGrace + move.StepDownTime},
		"the node is silent":          {setup: detach, fail: isolate, after: monitorGrace},
		"the machine is switched off": {fail: hangKubelet, after: monitorGrace},
	} {
		t.Run(name, func(t *testing.T) {
			tc.setup.prepare = func(w *world) {
				w.handToOperator("db-1", knownOperator, "n2")
				w.machine("n1").filtered = tc.filtered
			}
			play(t, tc.setup, func(w *world) {
				w.spreadRenewals()
				w.wantRescueAfter(tc.fail, "n1", tc.after, tc.after+move.StepDownTime-time.Second)
			})
		})
	}
}
