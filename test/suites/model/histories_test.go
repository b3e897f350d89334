package model

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/failover"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var (
	firstSeed = flag.Uint64("first", 1, "the seed of the first history; each has the next one")
	histories = flag.Uint64("histories", 6, "how many are played")
)

// TestRandomFaults plays one history for each seed. A seed fixes the faults, but not the order of goroutines that
// wake at one instant.
func TestRandomFaults(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &history{random: rand.New(rand.NewPCG(seed, 0))}
			play(t, h.drawSetup(), func(w *world) {
				h.world = w
				h.play()
				for name, n := range map[string]int{
					"histories": 1, "offs": w.count("off"), "taints": w.taints, "evictions": w.evictions,
					"storageFences": w.storage.fences, "drains": h.drains, "processes": len(w.replicas),
				} {
					totals[name] += n
				}
			})
		})
	}
	t.Log(totals)
}

// history draws the faults of one world. The world's lock guards random.
type history struct {
	*world
	random *rand.Rand
	drains int
}

func (h *history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func oneOf[T any](h *history, choices ...T) T { return choices[h.random.IntN(len(choices))] }

func (h *history) seconds(least, most int) time.Duration {
	return time.Duration(least+h.random.IntN(most-least+1)) * time.Second
}

func pick[T any](h *history, from map[string]T) (string, T) {
	name := slices.Sorted(maps.Keys(from))[h.random.IntN(len(from))]
	return name, from[name]
}

func (h *history) drawSetup() setup {
	s := setup{
		file: oneOf(h, oneDevice, twoDevices), noBreaker: h.oneIn(2), sidecar: h.oneIn(2), otherPods: oneOf(h, 0, 0, 80), lag: map[string]time.Duration{},
		roles: oneOf(h, nil, nil, nil, stacked, stacked, roles{etcd: {"n0", "n2", "n3"}, apiServer: {"n1"}}, roles{etcd: {"n1"}, apiServer: {"n0", "n2", "n3"}}),
	}
	if h.oneIn(3) {
		s.cords, s.file = 2, oneDevice+bothOutlets
	}
	if s.sidecar {
		s.storageFence = oneOf(h, failover.FenceNone, failover.FenceUnpublish, failover.FenceNetwork)
	}
	for _, resource := range []string{"nodes", "pods", "leases", "volumeattachments"} {
		s.lag[resource] = h.seconds(0, 3) * time.Duration(h.random.IntN(2))
	}
	s.prepare = func(w *world) {
		w.logf("the setup is %+v", w.setup)
		w.addWorkload("db-second", "n1", blockDriver)
		for _, m := range w.machines {
			m.bootTime = oneOf(h, 2*time.Second, 15*time.Second, 90*time.Second)
		}
		if h.oneIn(2) {
			w.tolerate()
		}
		if w.lying = h.oneIn(5); w.lying {
			w.devices["n0"] = pretends()
		}
	}
	return s
}

func (h *history) play() {
	h.do(func() { h.intercept = h.disturb })
	h.cut("n0")
	for range 25 {
		var wait time.Duration
		h.do(func() { h.strike(); wait = h.seconds(1, 30) })
		h.run(wait)
	}
	h.finish()
}

// strike lets one thing happen.
func (h *history) strike() {
	if h.oneIn(25) {
		h.setAPIDown(!h.outage)
	} else if h.outage && time.Since(h.apiDownAt) > 30*time.Second {
		h.setAPIDown(false)
	}
	switch m := oneOf(h, h.machines[:3]...); h.random.IntN(20) {
	case 0, 1, 2:
		h.logf("%s is cut off", m.name)
		m.cut = m.on
	case 3:
		h.kill(h.seconds(0, 20))
	case 4:
		h.stalled = h.oneIn(2)
	case 5, 6:
		h.befall(m)
	case 7, 8, 9:
		if name, trouble := pick(h, troubles); m.started {
			h.logf("%s: %s", m.name, name)
			trouble(m)
		}
	case 10, 11:
		h.logf("%s recovers", m.name)
		m.ailments = ailments{}
	case 12, 13:
		h.beginOrEndMaintenance(m)
	case 14:
		if h.leader != nil {
			go h.leader.get(status.Path)
		}
	case 15:
		if h.sidecar {
			h.logf("the sidecar is killed")
			h.besideDriver.kill()
		}
	}
}

// troubles happen to a machine whose kubelet goes on.
var troubles = map[string]func(*machine){
	"a mount breaks":                      breakMount,
	"a mount breaks, and it is not Ready": func(m *machine) { breakMount(m); m.notReady = true },
	"it is not Ready":                     func(m *machine) { m.notReady = true },
	"it loses the storage":                func(m *machine) { m.storageLost = true },
	"its etcd crashes":                    func(m *machine) { m.crashed = etcd },
	"its API server crashes":              func(m *machine) { m.crashed = apiServer },
}

func breakMount(m *machine) {
	if names := slices.Sorted(maps.Keys(m.runs)); len(names) > 0 {
		m.broken.Insert(names[0])
	}
}

func (h *history) beginOrEndMaintenance(m *machine) {
	switch {
	case h.apiDown:
	case m.inMaintenance:
		h.uncordon(m)
	case h.isInService(m) && h.underWay.Load() == 0:
		h.drains++
		h.maintain(m, oneOf(h, (*world).reboot, (*world).shutDown, (*world).park))
	}
}

func (h *history) befall(m *machine) {
	// A user who removes the taint or the Node also removes the evidence against a device, or the cordon.
	needsNode := h.lying || m.inMaintenance
	if name, accident := pick(h, accidents); !needsNode || strings.HasPrefix(name, "it ") {
		h.logf("%s: %s", m.name, name)
		accident(h.world, m)
	}
}

// disturb lets one operation in five go wrong, and something happen around another.
func (h *history) disturb(op operation) error {
	handle := func(_ *world, op operation) error { return op.perform() }
	around := func() {
		h.do(func() {
			if op.object != "configmaps" && h.oneIn(20) {
				h.befall(h.machine(nodeOfPlug(op.object)))
			}
		})
	}
	h.do(func() {
		if name, mishap := pick(h, mishaps); h.oneIn(5) && op.by == h.leader && isPartOfFence(h.world, op) {
			h.logf("%s %s: %s", op.name, op.object, name)
			handle = mishap
		}
	})
	around()
	defer around()
	return handle(h.world, op)
}

// isPartOfFence is false for the hourly check, with which each leader begins.
func isPartOfFence(w *world, op operation) bool {
	node := w.nodes[nodeOfPlug(op.object)]
	if op.name != string(actionStatus) {
		return true
	}
	return node != nil && !nodestate.Reported(node).Ready()
}
