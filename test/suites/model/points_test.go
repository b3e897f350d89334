package model

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

var every = flag.Int("every", 151, "TestAccidentAtEachPoint plays one of so many combinations")

// earlyFence is a fence that begins while its Node is still Ready.
type earlyFence struct {
	setup setup
	node  string
	// stops is true if the machine is off. Otherwise it is isolated, and goes on writing.
	stops bool
	// points is how many of its first points are tried. One follows each write, and two surround each operation.
	points int
}

var lagging = map[string]time.Duration{"nodes": 3 * time.Second, "leases": 2 * time.Second, "volumeattachments": time.Second}

var earlyFences = map[string]earlyFence{
	"reads off":                   {setup{}, "n0", true, 18},
	"reads off, caches lag":       {setup{lag: lagging}, "n0", true, 18},
	"reads off, beside a sidecar": {setup{sidecar: true, storageFence: classfence.Detach}, "n0", true, 18},
	"silent":                      {setup{commonFlags: quickest}, "n0", false, 26},
	"detach":                      {setup{commonFlags: quickest, detachFence: true, noPower: true}, "n1", false, 8},
	"detach, caches lag":          {setup{commonFlags: quickest, detachFence: true, noPower: true, lag: lagging}, "n1", false, 8},
	"detach and power":            {setup{commonFlags: quickest, detachFence: true}, "n0", false, 26},
}

var earlyAccidents = map[string]func(*world, *machine){
	"the leader dies":            func(w *world, _ *machine) { w.kill(5 * time.Second) },
	"it reboots":                 (*world).reboot,
	"it returns":                 func(w *world, m *machine) { w.powerOn(m); w.reconnect(m) },
	"it returns to a new leader": func(w *world, m *machine) { w.kill(5 * time.Second); w.powerOn(m); w.reconnect(m) },
	"it boots, and only its port answers": func(w *world, m *machine) {
		w.reboot(m)
		m.bootedAt, m.cut = time.Time{}, true
	},
	"it boots, and only renews its Lease": func(w *world, m *machine) {
		w.reboot(m)
		m.bootedAt, m.renewAt, m.mute = time.Time{}, time.Time{}, true
	},
	"its Node is deleted": (*world).deleteNode,
}

// The order of goroutines decides which write has which number. The invariants hold at all of them.
func TestAccidentAtEachPoint(t *testing.T) {
	combinations := 0
	for _, name := range slices.Sorted(maps.Keys(earlyFences)) {
		for _, accident := range slices.Sorted(maps.Keys(earlyAccidents)) {
			for point := range earlyFences[name].points {
				if combinations++; combinations%*every == 0 {
					t.Run(fmt.Sprint(name, "/", accident, "/", point), func(t *testing.T) { earlyFences[name].play(t, point, earlyAccidents[accident]) })
				}
			}
		}
	}
}

func (f earlyFence) play(t *testing.T, point int, accident func(*world, *machine)) {
	play(t, f.setup, func(w *world) {
		strike := isolate
		if f.stops {
			strike = w.shutDown
			w.testPower("n4", true)
		}
		w.run(2 * renewInterval)
		reach := func() {
			if point--; point == -1 {
				w.logf("the accident happens")
				accident(w, w.machine(f.node))
			}
		}
		w.each(func(m *machine) {
			strike(m)
			w.afterWrite = reach
			w.intercept = func(op operation) error {
				if op.object == f.node {
					w.do(reach)
					defer w.do(reach)
				}
				return op.perform()
			}
		}, f.node)
		w.run(80 * time.Second)
		w.do(func() { point = -1 })
		w.finish()
	})
}
