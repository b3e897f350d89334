package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// n1 has only a volume of the sidecar's driver.

func TestStorageFenceSparesTheMachine(t *testing.T) {
	for _, fence := range []classfence.Kind{classfence.Detach, classfence.Network} {
		t.Run(string(fence), func(t *testing.T) {
			play(t, setup{sidecar: true, storageFence: fence}, func(w *world) {
				w.cut("n1")
				w.await("the pod runs elsewhere", 70*time.Second, w.allRun)
				w.run(time.Minute)
				w.finish()
				w.wantSwitched()
			})
		})
	}
}

func TestVolumeOfAForceDeletedPodIsFreed(t *testing.T) {
	for name, s := range map[string]setup{"alone": {}, "beside a sidecar": {sidecar: true}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.cut("n1")
				w.run(monitorGrace - 10*time.Second)
				w.do(func() { w.forceDelete("db-1"); w.setReady("n1", v1.ConditionUnknown) })
				w.await("the successor runs", 2*time.Minute, w.allRun)
			})
		})
	}
}

// One pod hangs each node that it lands on.
func TestBackoffLimitsPowerOffs(t *testing.T) {
	for name, s := range map[string]setup{"alone": {}, "beside a sidecar": {sidecar: true}} {
		t.Run(name, func(t *testing.T) {
			s.flags = []string{"--workload-free-moves=1", "--workload-backoff-initial=10m"}
			s.prepare = func(w *world) { w.keepWorkloads("db-1") }
			play(t, s, func(w *world) {
				for range 8 * 60 {
					for _, m := range w.machines {
						w.do(func() { m.cut = m.runs["db-1"] != "" })
					}
					w.run(time.Second)
				}
				w.wantSwitched("off n1", "on n1")
				w.wantEvent("Backoff")
			})
		})
	}
}

func TestPowerFenceWaitsOnlyForASidecarThatMayFence(t *testing.T) {
	for name, c := range map[string]struct {
		setup
		waits bool
	}{
		"no fence":       {setup{}, false},
		"off":            {setup{sidecarMode: plan.ModeOff, storageFence: classfence.Detach}, false},
		"states nothing": {setup{olderSidecar: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			c.sidecar = true
			play(t, c.setup, func(w *world) {
				w.cut("n1")
				w.run(monitorGrace + 15*time.Second)
				w.do(func() {
					if waits := w.count("off n1") == 0; waits != c.waits {
						t.Errorf("the power fence waits: %t", waits)
					}
				})
				w.await("the pod runs elsewhere", time.Minute, w.allRun)
			})
		})
	}
}
