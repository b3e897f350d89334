package model

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
)

// This file has W15: on a day without a real failure, ha-sidecar switches no machine off, stops no pod that works, and
// leaves no hold behind.

// holdsEndWithin allows for the cooldown of the circuit breaker.
const holdsEndWithin = 7 * time.Minute

// day is a history of a few ordinary events, one after the other. Only the scenario's goroutine uses its fields.
type day struct {
	*history
	// gracefulShutdown is true if the kubelets have a shutdownGracePeriod.
	gracefulShutdown bool
	// busy is the machine that has a hiccup beside the current event, or nil.
	busy *machine
}

func TestOrdinaryDaysCostNothing(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		for _, protection := range []string{"detach", "power", "both", "sidecar", "lease"} {
			t.Run(fmt.Sprint(seed, "/", protection), func(t *testing.T) {
				d := &day{history: &history{random: rand.New(rand.NewPCG(seed, 4))}}
				play(t, d.drawSetup(protection), func(w *world) {
					d.world = w
					totals["ordinaryDays/"+protection]++
					totals["ordinaryEvents"] += d.play()
				})
			})
		}
	}
	logTotals(t, totals)
}

// drawSetup draws the same numbers for each protection, so that all of them meet the same day.
func (d *day) drawSetup(protection string) setup {
	h := d.history
	setups := h.drawFences()
	_, lease := pick(h, setups)
	lease.commonFlags = oneOf(h, []string{byLease}, quickest)
	setups["lease"] = lease
	s, nodeGroups, electedAttacher := setups[protection], h.oneIn(2), h.oneIn(3)
	d.gracefulShutdown = h.oneIn(2)
	s.prepare = func(w *world) {
		w.logf("detach fence %v, power fence %v, the sidecar's fence %q, node groups %v", w.detachFence, !w.noPower, w.storageFence, nodeGroups)
		for _, m := range w.machines {
			if nodeGroups {
				w.autoscale(m)
			}
		}
		if electedAttacher && w.detachFence {
			w.deployAttacher()
		}
	}
	return h.drawCluster(3).apply(s)
}

func (d *day) play() (events int) {
	if !d.oneIn(4) && !d.noPower {
		d.testPower(d.lastMachine().name, true)
	}
	d.spreadRenewals()
	events = 3 + d.random.IntN(3)
	for range events {
		name, event := pick(d.history, ordinaryEvents)
		d.logf("EVENT %s", name)
		event(d)
		d.await("all kubelets report after "+name, 2*time.Minute, d.allReport)
		d.busy = nil
		d.run(d.seconds(1, 30))
		d.wantNothingStopped(name)
	}
	d.run(visibleWithin)
	d.await("all pods run, and no hold or fence is left", holdsEndWithin, d.isUnmarked)
	d.wantNothingStopped("the last event")
	return events
}

func (d *day) wantNothingStopped(after string) {
	d.do(func() {
		if offs := d.count("off"); offs > 0 || d.storage.fences > 0 || len(d.stoppedPods) > 0 {
			d.t.Fatalf("after %s: %d power-offs, %d working pods fenced, working pods deleted: %v", after, offs, d.storage.fences, d.stoppedPods)
		}
	})
}

// members returns the machines that have a Node.
func (w *world) members() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return w.nodes[m.name] == nil })
}

// reportsReady reports whether a machine's kubelet works, and its Node is Ready for this boot.
func (w *world) reportsReady(m *machine) bool {
	status := w.nodes[m.name].Status
	return m.responds() && status.NodeInfo.BootID == m.bootID() && status.Conditions[0].Status == v1.ConditionTrue
}

func (w *world) allReport() bool {
	return !slices.ContainsFunc(w.members(), func(m *machine) bool { return !w.reportsReady(m) })
}

// isUnmarked reports whether all pods run, and no node has a hold or a fence.
func (w *world) isUnmarked() bool {
	for _, m := range w.members() {
		held := slices.ContainsFunc(w.nodes[m.name].Spec.Taints, func(t v1.Taint) bool { return hold.IsKey(t.Key) })
		if held || !w.isInService(m) || w.isClosed(m.name) || w.storage.blocked.Has(m.address+"/32") {
			return false
		}
	}
	return w.allRun()
}

// ordinaryEvents return when their tool has finished, or their hiccup is over.
var ordinaryEvents = map[string]func(*day){
	"reboots by kured":             func(d *day) { d.roll(d.rebootByKured) },
	"an update of OpenShift":       func(d *day) { d.roll(d.updateOpenShift) },
	"an upgrade of Talos":          func(d *day) { d.roll(d.upgradeTalos) },
	"talosctl reboot":              func(d *day) { d.roll(d.rebootTalos) },
	"a rollout of Cluster API":     func(d *day) { d.roll(d.replaceByClusterAPI) },
	"a consolidation by Karpenter": func(d *day) { d.roll(d.consolidate) },
	"a scale-down":                 func(d *day) { d.roll(d.scaleDown) },
	"restarts of kubelets":         func(d *day) { d.interrupt(d.oneOrMore(), stopKubelet, d.seconds(2, 30), 10) },
	"dead connections":             func(d *day) { d.interrupt(d.oneOrMore(), loseAPIServer, d.seconds(40, 55), 0) },
	"a CNI upgrade":                func(d *day) { d.interrupt(d.shuffled(), loseNetworkPlugin, d.seconds(5, 40), 60) },
	"a restart of the API server":  (*day).restartAPIServer,
	"expired certificates":         (*day).expireCertificates,
	"a paused VM":                  (*day).pauseVM,
}

// shuffled returns the members of the cluster that are not busy, in a random order.
func (d *day) shuffled() (machines []*machine) {
	d.do(func() { machines = slices.DeleteFunc(d.members(), func(m *machine) bool { return m == d.busy }) })
	d.random.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
	return machines
}

func (d *day) oneOrMore() []*machine {
	all := d.shuffled()
	return all[:oneOf(d.history, 1, 1, 2, len(all))]
}

func loseNetworkPlugin(m *machine) { m.notReady = true }

// hiccup lets something befall a machine after a while, and ends it. It returns at once.
func (d *day) hiccup(m *machine, begin func(*machine), after, lasts time.Duration) {
	after += time.Second / 2 // This keeps it apart from the steps of the world.
	d.later(after, func() { d.do(func() { d.logf("%s has a hiccup for %v", m.name, lasts); begin(m) }) })
	d.later(after+lasts, func() { d.do(func() { m.ailments = ailments{} }) })
}

// interrupt gives each machine a hiccup that begins within spread seconds, and returns after the last one.
func (d *day) interrupt(machines []*machine, begin func(*machine), lasts time.Duration, spread int) {
	var last time.Duration
	for _, m := range machines {
		after := d.seconds(0, spread)
		d.hiccup(m, begin, after, lasts)
		last = max(last, after)
	}
	d.run(last + lasts + time.Second)
}

func (d *day) restartAPIServer() {
	d.do(func() { d.setAPIDown(true) })
	d.run(d.seconds(3, 90))
	d.do(func() { d.setAPIDown(false) })
}

// expireCertificates locks all kubelets out within half a minute. Kubelets that rotate their certificates exit five
// minutes later. A user then repairs them all, again within half a minute.
func (d *day) expireCertificates() {
	const exitsAfter = 5 * time.Minute
	lasts, rotate := oneOf(d.history, d.seconds(90, 180), d.seconds(420, 540)), d.oneIn(2)
	d.interrupt(d.shuffled(), func(m *machine) {
		if loseAPIServer(m); rotate && lasts > exitsAfter {
			d.later(exitsAfter, func() { d.each(stopKubelet, m.name) })
		}
	}, lasts, 30)
}

// pauseVM is shorter with --node-failure=lease, which cannot tell a longer pause from a pulled cord.
func (d *day) pauseVM() {
	lasts := 20 * time.Second
	if slices.Contains(d.commonFlags, byLease) {
		lasts = 5 * time.Second
	}
	d.interrupt(d.shuffled()[:1], isolate, lasts, 0)
}
