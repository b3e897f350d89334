package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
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

// Any delay of the fence beyond Harvester's 195 s leads here. Its taint evicts no pod that tolerates all taints.
func TestPowerFenceGoesOnAfterHarvesterHasTaintedTheNode(t *testing.T) {
	for name, fail := range map[string]func(*world, *machine){
		"the machine is off": (*world).shutDown,
		"it is cut off":      func(_ *world, m *machine) { isolate(m) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.spreadRenewals()
				w.do(func() {
					for _, pod := range w.podsOn("n0") {
						w.editPod(pod.Name, func(p *v1.Pod) { p.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} })
					}
					w.annotate("n0", volume.AnnotationPaused, "true")
				})
				w.each(func(m *machine) { fail(w, m) }, "n0")
				w.run(250 * time.Second)

				w.do(func() {
					w.editNode("n0", taintAsHarvester)
					w.annotate("n0", volume.AnnotationPaused, "")
				})
				w.run(2 * time.Minute)

				w.wantEvent("n0 PowerSwitchedOff", "The machine is off")
				w.wantEvent("db-0 FailoverRecovered", "is Ready on node")
			})
		})
	}
}

func taintAsHarvester(node *v1.Node) {
	node.Status.Conditions = append(node.Status.Conditions, v1.NodeCondition{Type: "Drained", Status: v1.ConditionTrue, Reason: "HarvesterNodeIsDrained"})
	node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute})
}
