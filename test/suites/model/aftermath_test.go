package model

import (
	"fmt"
	"maps"
	"testing"
	"time"
)

// This file checks that a second failure is rescued as soon as the same failure in an untouched cluster, whatever
// became of the first node, while more than half of the nodes work.

const (
	firstToFail  = "n1"
	secondToFail = "n2"
	// emptyNodeCountsFor is the time until a dead node is Unknown, and the cooldown of the circuit breaker.
	emptyNodeCountsFor = monitorGrace + 5*time.Minute
)

var realFailures = map[string]func(*world, *machine){
	"hangs":             func(_ *world, m *machine) { hangKubelet(m) },
	"is isolated":       func(_ *world, m *machine) { isolate(m) },
	"loses its kubelet": func(_ *world, m *machine) { stopKubelet(m) },
	"loses its power":   (*world).unplug,
}

// fate is what becomes of the first node.
type fate struct {
	// leastNodes is the size of the smallest cluster in which a majority works after the second failure.
	leastNodes int
	// play calls fail, which lets the node fail and returns once all pods that can move run again.
	play func(w *world, m *machine, fail func())
}

var fates = map[string]fate{
	"is fenced": {5, func(_ *world, _ *machine, fail func()) { fail() }},
	"never boots": {5, func(w *world, m *machine, fail func()) {
		w.do(func() { m.bootTime = 24 * time.Hour })
		fail()
	}},
	"stays off": {5, func(w *world, _ *machine, fail func()) {
		w.writeFile(oneDevice + "powerOn: false\n")
		w.run(reloadInterval)
		fail()
	}},
	"was empty": {5, func(w *world, m *machine, fail func()) {
		w.cordonAndEvict(m)
		w.await("all pods run", time.Minute, w.allRun)
		w.each(w.uncordon, m.name)
		fail()
		w.run(emptyNodeCountsFor)
	}},
	"was drained": {5, func(w *world, m *machine, fail func()) {
		w.cordonAndEvict(m)
		w.awaitNoAttachments(m)
		fail()
	}},
	"is being consolidated": {5, func(w *world, m *machine, fail func()) {
		w.do(func() { w.taintNode(m, disruptedByKarpenter); w.deleteNodeWithFinalizer(m) })
		w.evictAll(m)
		w.awaitNoAttachments(m)
		fail()
	}},
	"is being scaled down": {5, func(w *world, m *machine, fail func()) {
		w.do(func() { w.taintNode(m, chosenForScaleDown) })
		w.evictAll(m)
		w.awaitNoAttachments(m)
		fail()
	}},
	"is cordoned": {5, func(w *world, m *machine, fail func()) {
		fail()
		w.do(func() { w.editNode(m.name, cordon) })
	}},
	"is deleted": {5, func(w *world, m *machine, fail func()) {
		fail()
		w.do(func() { w.unplug(m); w.removeNode(m) })
	}},
	"is rebooted": {3, func(w *world, m *machine, fail func()) {
		fail()
		w.each(w.reboot, m.name)
		w.awaitReadyNode(m)
	}},
	"is back": {3, func(w *world, m *machine, fail func()) {
		fail()
		w.do(func() { endCut(w, m); w.powerOn(m) })
		w.awaitReadyNode(m)
	}},
	"keeps a pod that cannot move": {5, func(w *world, m *machine, fail func()) {
		w.do(func() { w.confineToZone(m); w.addWorkload("db-movable", m.name, blockDriver) })
		w.await("all pods run", time.Minute, w.allRun)
		fail()
	}},
}

// twoFailures is drawn before it is played, so that it can be played without its first failure.
type twoFailures struct {
	setup                      setup
	fence, first, fate, second string
	// pause is the time between the fate of the first node and the second failure.
	pause time.Duration
}

func (f twoFailures) String() string {
	return fmt.Sprintf("%d nodes, %s %v: the first %s and %s; %v later the second %s", f.setup.nodes, f.fence, f.setup.commonFlags, f.first, f.fate, f.pause, f.second)
}

func (h *history) drawTwoFailures() (f twoFailures) {
	f.fence, f.setup = pick(h, h.drawFences())
	failures := maps.Clone(realFailures)
	if f.fence == "power" {
		delete(failures, "loses its power") // Its BMC has no power either, so no fence answers.
	}
	f.first, _ = pick(h, failures)
	f.second, _ = pick(h, failures)
	f.fate, _ = pick(h, fates)
	f.pause = oneOf(h, h.seconds(10, 60), h.seconds(60, 300), h.seconds(300, 700))
	f.setup.commonFlags = oneOf(h, nil, nil, nil, quickest, []string{byLease}, []string{forRacks}, []string{limitFlag + "2"}, []string{limitFlag + "49%", forRacks})
	f.setup.fixedPlacement = true
	f.setup = h.drawCluster(fates[f.fate].leastNodes).apply(f.setup)
	return f
}

// disksRun reports whether all pods with an attached volume run, apart from those that fit only one node.
func (w *world) disksRun() bool {
	for _, pod := range w.workloads {
		if needsAttachment(pod.Name) && len(pod.Spec.NodeSelector) == 0 && !w.runsWell(pod.Name) {
			return false
		}
	}
	return true
}

// timeRescue lets a node fail just after a renewal of its Lease, and returns how long its pods are down.
func (f twoFailures) timeRescue(w *world, node, failure string) time.Duration {
	began := time.Now()
	w.logf("FAULT %s %s", node, failure)
	w.each(func(m *machine) { w.renew(m); realFailures[failure](w, m) }, node)
	w.await(fmt.Sprintf("the pods of %s run again (%v)", node, f), 10*time.Minute, w.disksRun)
	return time.Since(began)
}

// mayBeASeries reports whether the second rescue would switch off a machine that still answers, while the first one is not
// back from its own power-off. Both then count towards the limit.
func (f twoFailures) mayBeASeries(w *world) (isSeries bool) {
	w.do(func() {
		isNotBack := w.count("off") > 0 && w.nodes[firstToFail] != nil && !w.machine(firstToFail).responds()
		isSeries = f.fence == "power" && f.second == "loses its kubelet" && isNotBack
	})
	return isSeries
}

func (w *world) wantRescueOrEndOfSeries(within time.Duration) {
	w.each(w.renew, secondToFail)
	w.each(stopKubelet, secondToFail)
	w.run(within)

	var rescued bool
	w.do(func() { rescued = w.disksRun() })
	if !rescued {
		w.wantMention(w.status().Instance.Outages, "not back from a power fence", "Pages:true")
	}
}

func TestSecondFailures(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f := newHistory(seed, 5).drawTwoFailures()
			var untouched time.Duration
			play(t, f.setup, func(w *world) {
				w.spreadRenewals()
				untouched = f.timeRescue(w, secondToFail, f.second)
			})
			play(t, f.setup, func(w *world) {
				w.logf("%v", f)
				w.spreadRenewals()
				fates[f.fate].play(w, w.machine(firstToFail), func() { f.timeRescue(w, firstToFail, f.first) })
				w.run(f.pause)
				if f.mayBeASeries(w) {
					totals["secondFailuresInASeries"]++
					w.wantRescueOrEndOfSeries(untouched + renewInterval)
					return
				}

				took := f.timeRescue(w, secondToFail, f.second)
				if took > untouched+renewInterval {
					w.t.Errorf("the rescue takes %v, and %v in an untouched cluster (%v)", took, untouched, f)
				}
				totals["secondFailures"]++
				totals["secondFailureSeconds"] += seconds(took)
				totals["secondFailureSecondsUntouched"] += seconds(untouched)
			})
		})
	}
	logTotals(t, totals)
}
