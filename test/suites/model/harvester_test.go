package model

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// runHarvester removes the taint out-of-service from a node whose Ready condition is True, soon after each write.
func (w *world) runHarvester(node string, after time.Duration) {
	reconcile := func() {
		if nodestate.Reported(w.nodes[node]).Ready() {
			w.removeTaints(node, isOutOfService)
		}
	}
	w.intercept = func(op operation) error {
		defer w.later(after, func() { w.do(reconcile) })
		return op.perform()
	}
}

func TestTaintThatIsRemovedFromAReadyNodeIsSetAgainOnceReadyIsUnknown(t *testing.T) {
	for name, tc := range map[string]struct {
		flags []string
		fail  func(*world, *machine)
		after time.Duration
	}{
		"the machine reads off":           {nil, (*world).shutDown, 100 * time.Millisecond},
		"no plan has seen the taint":      {nil, (*world).shutDown, time.Millisecond},
		"it is switched off by its Lease": {quickest, func(_ *world, m *machine) { isolate(m) }, 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{commonFlags: tc.flags}, func(w *world) {
				w.testPower("n4", true)
				w.spreadRenewals()
				w.each(func(m *machine) { w.runHarvester(m.name, tc.after); tc.fail(w, m) }, "n0")
				w.runWithoutPage(70 * time.Second)
				w.wantEvent("n0 PowerOffDelayed", "has removed the taint")
				if refusals := w.eventsWith("FailoverRefused", "fence"); len(refusals) > 0 || w.taints != 2 {
					w.t.Errorf("%d taints, want 2; refusals: %q", w.taints, refusals)
				}
				w.finish()
			})
		})
	}
}
