package model

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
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
		w.emptyNode(m)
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

// lastingFates leave something on the first node. Their fail returns at once, and the pause counts from then.
var lastingFates = map[string]fate{
	"keeps a Job": {5, func(w *world, m *machine, fail func()) {
		w.addAndAwait(func() { w.addJob("db-job", m.name, 24*time.Hour) })
		fail()
	}},
	"has only a Job": {5, func(w *world, m *machine, fail func()) {
		w.emptyNode(m)
		w.addAndAwait(func() { w.addJob("db-job", m.name, 24*time.Hour) })
		fail()
	}},
	"keeps a pod that has opted out": {5, func(w *world, m *machine, fail func()) {
		w.addAndAwait(func() {
			w.addWorkload("db-opted-out", m.name, blockDriver)
			w.editWorkload("db-opted-out", func(pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} })
		})
		fail()
	}},
	"keeps a member for its lower ordinal": {5, func(w *world, m *machine, fail func()) {
		w.addAndAwait(func() { w.addReplicas("db-kept", "n0", m.name) })
		w.do(func() { w.giveOwnFault("db-kept-0", failsReadiness) })
		fail()
	}},
	"loses the path of a pod that stays": {5, func(w *world, m *machine, _ func()) {
		w.do(func() {
			w.addBudget(firstPodOf(m.name))
			m.losePaths()
		})
	}},
	fenceGetsNoAnswer: {5, func(w *world, m *machine, fail func()) {
		w.do(func() { w.storage.ignores = m })
		fail()
	}},
	"is empty, and its kubelet exits": {5, func(w *world, m *machine, _ func()) {
		w.emptyNode(m)
		w.each(stopKubelet, m.name)
	}},
	"loses a second StorageClass together with another node": {7, func(w *world, m *machine, _ func()) {
		w.loseArchives(m, w.machine("n3"))
	}},
	"has a second StorageClass that works nowhere, as has another node": {7, func(w *world, m *machine, _ func()) {
		w.loseArchives(m, w.machine("n3"))
		w.do(func() {
			for _, other := range w.machines {
				other.lostClass = archiveClass
			}
		})
	}},
}

const fenceGetsNoAnswer = "has a storage fence that does not answer"

func (w *world) addAndAwait(add func()) {
	w.do(add)
	w.await("all pods run", time.Minute, w.allRun)
}

// emptyNode drains a node, and takes the cordon back.
func (w *world) emptyNode(m *machine) {
	w.cordonAndEvict(m)
	w.await("all pods run", time.Minute, w.allRun)
	w.each(w.uncordon, m.name)
}

// loseArchives gives machines a volume of archiveClass, and breaks that class on them.
func (w *world) loseArchives(machines ...*machine) {
	for _, m := range machines {
		w.addAndAwait(func() { w.addArchive(m.name) })
	}
	w.run(time.Minute)

	w.do(func() {
		for _, m := range machines {
			m.lostClass = archiveClass
		}
	})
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

// drawTwoFailures draws one of fates.
func (h *history) drawTwoFailures() twoFailures { return h.drawFailuresWith(fates) }

// drawLastingFailure draws one of lastingFates, and a second failure at least three minutes later.
func (h *history) drawLastingFailure() twoFailures {
	for {
		f := h.drawFailuresWith(lastingFates)
		if f.fate != fenceGetsNoAnswer || f.fence != "power" {
			f.pause = oneOf(h, 3*time.Minute, h.seconds(180, 400), h.seconds(400, 1200))
			return f
		}
	}
}

func (f twoFailures) lasts() bool { return lastingFates[f.fate].play != nil }

func (h *history) drawFailuresWith(fates map[string]fate) (f twoFailures) {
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

	c := h.drawCluster(fates[f.fate].leastNodes)
	if f.lasts() {
		c.replicasOn = nil // A pod that stays on the first node would keep its higher ordinals down.
	}
	f.setup = c.apply(f.setup)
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

// strike lets a node fail just after a renewal of its Lease.
func (w *world) strike(node, failure string) {
	w.logf("FAULT %s %s", node, failure)
	w.each(func(m *machine) { w.renew(m); realFailures[failure](w, m) }, node)
}

// rescueOf returns a function that reports whether the pods which a node has now are rescued.
func (f twoFailures) rescueOf(w *world, node string) func() bool {
	if !f.lasts() {
		return w.disksRun
	}

	var disks []string
	w.do(func() {
		for _, pod := range w.podsOn(node) {
			if needsAttachment(pod.Name) {
				disks = append(disks, workloadOf(pod))
			}
		}
	})
	return func() bool { return !slices.ContainsFunc(disks, func(name string) bool { return !w.runsWell(name) }) }
}

// timeRescue lets a node fail, and returns how long its pods are down.
func (f twoFailures) timeRescue(w *world, node, failure string) time.Duration {
	began := time.Now()
	isRescued := f.rescueOf(w, node)

	w.strike(node, failure)
	w.await(fmt.Sprintf("the pods of %s run again (%v)", node, f), 10*time.Minute, isRescued)
	return time.Since(began)
}

// mayBeASeries reports whether the second rescue would switch off a machine that shows life, while the first one is not
// back from its own power-off, and the limit has no room for both.
func (f twoFailures) mayBeASeries(w *world) (isSeries bool) {
	w.do(func() {
		isNotBack := slices.Contains(w.calls, "off "+firstToFail) && w.nodes[firstToFail] != nil && !w.machine(firstToFail).responds()
		isSeries = f.fence == "power" && f.second == "loses its kubelet" && isNotBack && w.limit() < 2
	})
	return isSeries
}

func (f twoFailures) wantRescueOrEndOfSeries(w *world, within time.Duration) {
	isRescued := f.rescueOf(w, secondToFail)
	w.strike(secondToFail, f.second)
	w.run(within)

	var rescued bool
	w.do(func() { rescued = isRescued() })
	if !rescued {
		w.wantMention(w.status().Instance.Outages, "not back from a power fence", "Pages:true")
	}
}

func (f twoFailures) playFirstFailure(w *world) {
	m := w.machine(firstToFail)
	if f.lasts() {
		lastingFates[f.fate].play(w, m, func() { w.strike(firstToFail, f.first) })
	} else {
		fates[f.fate].play(w, m, func() { f.timeRescue(w, firstToFail, f.first) })
	}
}

func (f twoFailures) compare(t *testing.T, totals map[string]int) {
	t.Helper()
	var untouched time.Duration
	play(t, f.setup, func(w *world) {
		w.spreadRenewals()
		untouched = f.timeRescue(w, secondToFail, f.second)
	})

	play(t, f.setup, func(w *world) {
		w.logf("%v", f)
		w.spreadRenewals()
		f.playFirstFailure(w)
		w.run(f.pause)
		if f.mayBeASeries(w) {
			totals["secondFailuresInASeries"]++
			f.wantRescueOrEndOfSeries(w, untouched+renewInterval)
			return
		}

		allowed := untouched + renewInterval
		took := f.timeRescue(w, secondToFail, f.second)
		if took > allowed {
			w.t.Errorf("the rescue takes %v, and %v in an untouched cluster (%v)", took, untouched, f)
		}
		totals["secondFailures"]++
		totals["secondFailureSeconds"] += seconds(took)
		totals["secondFailureSecondsUntouched"] += seconds(untouched)
	})
}

func TestSecondFailures(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		h := newHistory(seed, 5)
		t.Run(fmt.Sprint(seed), func(t *testing.T) { h.drawTwoFailures().compare(t, totals) })
		t.Run(fmt.Sprint(seed, "-lasting"), func(t *testing.T) { h.about("lasting").drawLastingFailure().compare(t, totals) })
	}
	logTotals(t, totals)
}
