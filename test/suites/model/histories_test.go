package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// TestRandomFaults plays one history for each seed.
func TestRandomFaults(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &randomFaults{history: newHistory(seed, 0), operations: map[string]int{}}
			s := h.drawSetup()
			strikes := h.drawStrikes()

			play(t, s, func(w *world) {
				h.world = w
				h.play(strikes)
				w.do(func() { h.addTo(totals) })
			})
		})
	}
	logTotals(t, totals)
}

// randomFaults is a history of faults, drains and repairs, in which the operations of the power fence also go wrong.
// The world's lock guards its fields.
type randomFaults struct {
	*history
	drains int
	// operations counts those so far, by name and object.
	operations map[string]int
}

func (h *randomFaults) addTo(totals map[string]int) {
	for name, n := range map[string]int{
		"histories": 1, "offs": h.count("off"), "taints": h.taints, "evictions": h.evictions,
		"storageFences": h.storage.fences, "drains": h.drains, "processes": len(h.replicas),
	} {
		totals["randomFaults/"+name] += n
	}
}

func (h *history) drawSetup() setup {
	s := setup{
		nodes: 5, file: oneOf(h, oneDevice, twoDevices), noBreaker: h.oneIn(2), sidecar: h.oneIn(2), otherPods: oneOf(h, 0, 0, 80), lag: h.drawLags(),
		roles: oneOf(h, nil, nil, nil, stacked, stacked, roles{etcd: {"n0", "n2", "n3"}, apiServer: {"n1"}}, roles{etcd: {"n1"}, apiServer: {"n0", "n2", "n3"}}),
	}
	if h.oneIn(3) {
		s.cords = 2
		s.file = oneDevice + bothOutlets
	}
	if s.sidecar {
		s.storageFence = oneOf(h, classfence.None, classfence.Detach, classfence.Network)
	}

	var bootTimes []time.Duration
	for range s.nodes {
		bootTimes = append(bootTimes, oneOf(h, 2*time.Second, 15*time.Second, 90*time.Second))
	}
	tolerates := h.oneIn(2)
	lying := h.oneIn(5)

	s.prepare = func(w *world) {
		w.logf("the setup is %+v", w.setup)
		w.addWorkload("db-second", "n1", blockDriver)
		for i, m := range w.machines {
			m.bootTime = bootTimes[i]
		}
		if tolerates {
			w.tolerate()
		}
		if lying {
			w.lying = true
			w.devices["n0"] = pretends()
		}
	}
	return s
}

// strike is one step of a history of random faults.
type strike struct {
	// togglesOutage begins or ends an outage of the API server.
	togglesOutage bool
	node          string
	happen        func(*machine)
	// wait is the time until the next step.
	wait time.Duration
}

func (h *randomFaults) drawStrikes() []strike {
	strikes := make([]strike, 25)
	for i := range strikes {
		strikes[i] = strike{togglesOutage: h.oneIn(25), node: oneOf(h.history, "n0", "n1", "n2"), happen: h.drawHappening(), wait: h.seconds(1, 30)}
	}
	return strikes
}

// drawHappening returns a function that draws nothing more. It does nothing if the world is in no state for it.
func (h *randomFaults) drawHappening() func(*machine) {
	switch h.random.IntN(20) {
	case 0, 1, 2:
		return func(m *machine) {
			h.logf("%s is cut off", m.name)
			m.cut = m.on
		}
	case 3:
		electionTakes := h.seconds(0, 20)
		return func(*machine) { h.kill(electionTakes) }
	case 4:
		stalled := h.oneIn(2)
		return func(*machine) { h.setStalled(stalled) }
	case 5, 6:
		accident, _ := pick(h.history, accidents)
		return func(m *machine) { h.befall(m, accident) }
	case 7, 8, 9:
		name, trouble := pick(h.history, troubles)
		return func(m *machine) {
			if m.started {
				h.logf("%s: %s", m.name, name)
				trouble(m)
			}
		}
	case 10, 11:
		return func(m *machine) {
			h.logf("%s recovers", m.name)
			m.ailments = ailments{}
		}
	case 12, 13:
		afterDrain := oneOf(h.history, (*world).reboot, (*world).shutDown, (*world).park)
		return func(m *machine) { h.beginOrEndMaintenance(m, afterDrain) }
	case 14:
		return func(*machine) {
			if h.leader != nil {
				go h.leader.get(status.Path)
			}
		}
	case 15:
		return func(*machine) {
			if h.sidecar {
				h.logf("the sidecar is killed")
				h.besideDriver.kill()
			}
		}
	}
	return func(*machine) {}
}

func (h *randomFaults) play(strikes []strike) {
	h.do(func() { h.intercept = h.disturb })
	h.cut("n0")

	for _, s := range strikes {
		h.do(func() {
			outageEnds := h.outage && time.Since(h.apiDownAt) > 30*time.Second
			if s.togglesOutage || outageEnds {
				h.setAPIDown(!h.outage)
			}
			s.happen(h.machine(s.node))
		})
		h.run(s.wait)
	}
	h.finish()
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

func (h *randomFaults) beginOrEndMaintenance(m *machine, afterDrain func(*world, *machine)) {
	switch {
	case h.apiDown:
	case m.inMaintenance:
		h.uncordon(m)
	case h.isInService(m) && h.underWay.Load() == 0:
		h.drains++
		h.maintain(m, afterDrain)
	}
}

// befall lets one of the accidents happen.
func (h *randomFaults) befall(m *machine, accident string) {
	// A user who removes the taint or the Node also removes the evidence against a device, or the cordon.
	needsNode := h.lying || m.inMaintenance
	if !needsNode || strings.HasPrefix(accident, "it ") {
		h.logf("%s: %s", m.name, accident)
		accidents[accident](h.world, m)
	}
}

// disturbance names the mishap of an operation, and the accidents before and after it. Each may be "".
type disturbance struct{ before, mishap, after string }

// nextDisturbance lets one operation in five go wrong, and something happen around one in ten. That follows from the
// seed, the operation's name, its object and how many such operations there have been. So it does not matter in which
// order concurrent operations arrive.
func (h *randomFaults) nextDisturbance(op operation) (d disturbance) {
	key := op.name + " " + op.object
	h.operations[key]++
	draws := h.about(key, h.operations[key])

	if draws.oneIn(5) {
		d.mishap, _ = pick(draws, mishaps)
	}

	// An accident needs a machine.
	if op.object == "configmaps" || op.object == "pods" {
		return d
	}

	if draws.oneIn(20) {
		d.before, _ = pick(draws, accidents)
	}
	if draws.oneIn(20) {
		d.after, _ = pick(draws, accidents)
	}
	return d
}

func (h *randomFaults) disturb(op operation) error {
	var d disturbance
	handle := func(_ *world, op operation) error { return op.perform() }
	h.do(func() {
		d = h.nextDisturbance(op)
		if d.mishap != "" && op.by == h.leader && isPartOfFence(h.world, op) {
			h.logf("%s %s: %s", op.name, op.object, d.mishap)
			handle = mishaps[d.mishap]
		}
	})

	befall := func(accident string) {
		if accident != "" {
			h.do(func() { h.befall(h.machine(nodeOfPlug(op.object)), accident) })
		}
	}
	befall(d.before)
	defer befall(d.after)
	return handle(h.world, op)
}

func TestMishapsDoNotDependOnOtherOperations(t *testing.T) {
	mishapsOfN0 := func(othersBetween int) (all []disturbance) {
		h := &randomFaults{history: newHistory(1, 0), operations: map[string]int{}}
		for range 100 {
			for range othersBetween {
				h.nextDisturbance(operation{name: "write", object: "n1"})
			}
			all = append(all, h.nextDisturbance(operation{name: "write", object: "n0"}))
		}
		return all
	}

	alone := mishapsOfN0(0)
	if beside := mishapsOfN0(2); !slices.Equal(alone, beside) {
		t.Errorf("the writes to n0 meet %v alone, and %v beside those to n1", alone, beside)
	}
	if len(slices.Compact(alone)) == 1 {
		t.Errorf("each write meets %v", alone[0])
	}
}

// isPartOfFence is false for the hourly check, with which each leader begins.
func isPartOfFence(w *world, op operation) bool {
	node := w.nodes[nodeOfPlug(op.object)]
	if op.name != string(actionStatus) {
		return true
	}
	return node != nil && !nodestate.Reported(node).Ready()
}
