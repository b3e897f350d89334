package model

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// One process plays thousands of worlds. Each client and logger of ha-sidecar refers to its world, so this test also
// fails if a global variable keeps a controller that has ended.
func TestFinishedWorldIsFreed(t *testing.T) {
	setups := map[string]setup{
		"power":   {},
		"detach":  {detachFence: true},
		"sidecar": {sidecar: true, storageFence: classfence.Network},
	}
	for name, s := range setups {
		t.Run(name, func(t *testing.T) {
			var finished weak.Pointer[world]
			play(t, s, func(w *world) {
				finished = weak.Make(w)

				w.testPower(w.lastMachine().name, true)
				w.cut("n1")
				w.runWithoutPage(3 * time.Minute)
				w.status()
			})

			// A sync.Pool keeps its contents for two collections, and each finalizer keeps its object for one more.
			for range 10 {
				runtime.GC()
				if finished.Value() == nil {
					return
				}
			}
			t.Error("the world is still reachable after its end")
		})
	}
}
