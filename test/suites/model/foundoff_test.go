package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestOptOutThatProtectsNothingKeepsNoPodOnAMachineThatIsOff(t *testing.T) {
	for name, tc := range map[string]struct {
		optOut func(*world)
		within time.Duration
	}{
		"the pod tolerates the taint": {func(w *world) {
			w.editPod("daemon", func(pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} })
		}, 30 * time.Second},
		"Kubernetes evicts the pod": {func(w *world) { w.addOptedOutPod("n0") }, monitorGrace + defaultToleration + oneMove},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.testPower("n4", true)
				w.do(func() { tc.optOut(w) })
				w.each(w.shutDown, "n0")
				w.await("the pods run elsewhere", tc.within, w.allRun)
			})
		})
	}
}

func TestMachineThatWasFoundOffIsEmptiedAndNotStarted(t *testing.T) {
	for name, meddle := range map[string]func(*world){
		"Kubernetes removes no pod": func(w *world) { w.stalled = true },
		"a user removes the taint":  func(w *world) { w.removeTaints("n0", isOutOfService) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.testPower("n4", true)
				w.each(w.shutDown, "n0")
				w.awaitTaint("n0")
				w.do(func() { meddle(w) })
				w.run(6 * time.Minute)
				w.wantEvent("n0 PowerStaysOff", "Start it yourself")
				w.wantSwitched()
			})
		})
	}
}
