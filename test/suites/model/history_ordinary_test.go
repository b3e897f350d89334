package model

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has W15: on a day without a real failure, ha-sidecar deletes no pod, fences no volume, switches no machine
// off and leaves no hold behind. The only exceptions are the documented ones of judge_costs_test.go.

const (
	// timersEndWithin outlasts the release timeout, the longest timer at whose end ha-sidecar could still act.
	timersEndWithin = releaseTimeout + visibleWithin
	// podsReturnWithin allows for the kubelet's longest backoff, and for a forced detach by Kubernetes.
	podsReturnWithin = 9 * time.Minute
)

// day plays a few ordinary events, one after the other. All of them are drawn before its world exists.
type day struct {
	*history
	bill
	// gracefulShutdown is true if the kubelets have a shutdownGracePeriod.
	gracefulShutdown bool
	// mountTimeout is that of all StorageClasses, or 0.
	mountTimeout time.Duration
	neighbours   neighbours
}

// ordinaryEvent returns when its tool has finished, or its hiccup is over.
type ordinaryEvent func(*day)

// eventDraw draws the details of one event.
type eventDraw struct {
	*history
	// long allows a duration past a timer of ha-sidecar, for which the manual names a cost.
	long bool
}

// duration draws from least to short seconds, or for a long event from short to long seconds.
func (e eventDraw) duration(least, short, long int) time.Duration {
	if e.long {
		return e.seconds(short, long)
	}
	return e.seconds(least, short)
}

// mostMachines is more than any day has.
const mostMachines = 32

// machineOrder gives each machine a rank, also those that are added during the day.
type machineOrder []int

func (e eventDraw) order() machineOrder { return e.random.Perm(mostMachines) }

// inOrder returns the machines that have a Node.
func (d *day) inOrder(order machineOrder) (machines []*machine) {
	d.do(func() {
		for _, i := range order {
			if i < len(d.machines) && d.nodes[d.machines[i].name] != nil {
				machines = append(machines, d.machines[i])
			}
		}
	})
	return machines
}

// plannedEvent is an event of a day, with the quiet time after it.
type plannedEvent struct {
	name  string
	play  ordinaryEvent
	pause time.Duration
}

func TestOrdinaryDaysCostNothing(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		for _, protection := range []string{"detach", "power", "both", "sidecar", "lease"} {
			t.Run(fmt.Sprint(seed, "/", protection), func(t *testing.T) { playDay(t, seed, protection, totals) })
		}
	}
	logTotals(t, totals)
}

// playDay draws the same numbers for each protection, so that all of them meet the same day.
func playDay(t *testing.T, seed uint64, protection string, totals map[string]int) {
	t.Helper()
	h := newHistory(seed, 4)
	d := &day{history: h, gracefulShutdown: h.oneIn(2), mountTimeout: oneOf(h, 0, 0, 0, 0, time.Minute, 3*time.Minute)}
	s := d.drawSetup(protection)
	testsPower := !h.oneIn(4)
	events := drawEvents(h.about("events"))
	events = append(events, d.drawNeighboursAndTheirEvents(s.nodes)...)
	d.neighbours = d.neighbours.fitting(s.nfs)

	play(t, s, func(w *world) {
		if testsPower && !w.noPower {
			w.testPower(w.lastMachine().name, true)
		}
		w.do(func() {
			w.probeFailsAfter = h.about("probe").drawProbeTime()
			w.durations = h.about("durations").drawDurations()
			w.logf("probes fail after %v, the durations are %v, and the neighbours %+v", w.probeFailsAfter, w.durations, d.neighbours)
			d.neighbours.addTo(w)
		})
		w.spreadRenewals()

		d.play(events)

		totals["ordinaryDays/"+protection]++
		totals["ordinaryEvents"] += len(events)
		w.do(func() { d.addCostsTo(totals) })
	})
}

// drawEvents draws two or three events. Only the last may be long, since a node that it gets fenced needs a user.
func drawEvents(h *history) []plannedEvent {
	kinds := maps.Clone(nodeEvents)
	maps.Copy(kinds, kubeletRepairs)
	maps.Copy(kinds, storageEvents)

	events := make([]plannedEvent, oneOf(h, 2, 2, 3))
	withStorage := h.random.IntN(len(events))
	for i := range events {
		name, draw := pick(h, kinds)
		if i == withStorage {
			name, draw = pick(h, storageEvents)
		}

		long := i == len(events)-1 && !h.oneIn(4)
		events[i] = plannedEvent{name: name, play: draw(eventDraw{h.about(i), long}), pause: h.seconds(1, 30)}
	}
	return events
}

// drawNeighboursAndTheirEvents draws apart from the day's own numbers, so that a seed keeps its events.
func (d *day) drawNeighboursAndTheirEvents(nodes int) []plannedEvent {
	d.neighbours = d.about("neighbours").drawNeighbours(firstNodes(min(5, nodes)), nil)

	h := d.about("second class")
	if len(d.neighbours.archivesOn) == 0 || !h.oneIn(3) {
		return nil
	}
	return []plannedEvent{{name: "an outage of one StorageClass", play: drawClassOutage(eventDraw{h, true}), pause: time.Second}}
}

func (d *day) drawSetup(protection string) setup {
	h := d.history
	setups := h.drawFences()
	_, lease := pick(h, setups)
	lease.commonFlags = oneOf(h, []string{byLease}, quickest)
	lease.commonFlags = h.withDrawnSilence(lease.commonFlags)
	setups["lease"] = lease

	nodeGroups := h.oneIn(2)
	electedAttacher := h.oneIn(3)
	c := h.drawSmallCluster(oneOf(h, 3, 3, 5, 12))
	fewVolumes := h.oneIn(6)
	if fewVolumes {
		c = cluster{nodes: oneOf(h, 10, 15), nodeMonitor: c.nodeMonitor}
	}
	addTenants := drawTenants(h)

	s := setups[protection]
	c.nfs = h.drawNFS(s.detachFence || s.sidecar)
	s.prepare = func(w *world) {
		d.world = w
		w.logf("detach fence %v, power fence %v, the sidecar's fence %q, node groups %v, mount timeout %v",
			w.detachFence, !w.noPower, w.storageFence, nodeGroups, d.mountTimeout)

		if fewVolumes {
			w.keepWorkloads("db-0", "db-1")
		}
		addTenants(w)
		if d.mountTimeout > 0 {
			w.annotateClasses(volume.AnnotationMountTimeout, d.mountTimeout.String())
		}

		for _, m := range w.machines {
			if nodeGroups {
				w.autoscale(m)
			}
		}
		if electedAttacher && w.detachFence {
			w.deployAttacher()
		}
	}
	return c.apply(s)
}

// drawSmallCluster draws a cluster with at most so many nodes.
func (h *history) drawSmallCluster(mostNodes int) cluster {
	for {
		if c := h.drawCluster(3); c.nodes <= mostNodes {
			return c
		}
	}
}

// archiveWorkload has a StorageClass of its own.
const archiveWorkload = "db-archive"

// drawTenants returns a function that adds workloads to the first three nodes, each in its own namespace.
func drawTenants(h *history) func(*world) {
	hasPeers := h.oneIn(2)
	ephemeralOn := oneOf(h, "", "n0", "n1")
	archiveOn := oneOf(h, "", "n2")

	return func(w *world) {
		if hasPeers {
			w.inNamespace("queue", func() { w.addPeers("db-peers", "n0", "n1", "n2") })
		}
		if ephemeralOn != "" {
			w.inNamespace("cache", func() { w.addEphemeralUser("db-scratch", ephemeralOn) })
		}
		if archiveOn != "" {
			w.inNamespace("records", func() { w.addWorkload(archiveWorkload, archiveOn, blockDriver) })
			w.setClass(archiveWorkload, archiveClass)
		}
	}
}

func (d *day) play(events []plannedEvent) {
	d.do(d.openBill)

	var endedAt time.Time
	for _, event := range events {
		d.do(func() { d.neighbours.addJobsTo(d.world) })
		d.await("all pods run before "+event.name, podsReturnWithin, d.allRun)

		d.logf("EVENT %s", event.name)
		d.do(func() { d.currentEvent = event.name })
		event.play(d)
		endedAt = time.Now()

		d.await("all kubelets report after "+event.name, stepTimeout, d.allReport)
		d.do(d.hastenJobs)
		d.await("all pods are Ready after "+event.name, podsReturnWithin, func() bool {
			d.restartCutOffPods()
			return d.allAreReady()
		})
		d.run(event.pause)
	}

	d.run(timersEndWithin - time.Since(endedAt))
	d.await("all pods are still Ready", 0, d.allAreReady)
	d.awaitEndOfHolds()
}

// hastenJobs lets each Job complete once it has worked for as long as a late eviction may take.
func (w *world) hastenJobs() {
	for _, j := range w.jobs {
		j.left = min(j.left, visibleWithin)
	}
}

// allAreReady reports whether each Job has ended, and each other workload runs and is Ready. One with a fault of its
// own only has to run.
func (w *world) allAreReady() bool {
	for _, template := range w.allWorkloads() {
		if !w.shouldRun(template.Name) {
			continue
		}

		isAtFault := w.ownFaults[template.Name] != 0 && w.runsWell(template.Name)
		works := isAtFault || w.isReady(template.Name)
		if runsToCompletion(template) || !works {
			return false
		}
	}
	return true
}

func (w *world) isReady(workload string) bool {
	pod := w.podOf(workload)
	return pod != nil && pod.DeletionTimestamp == nil && saysReady(pod) && w.runsWell(workload)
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
