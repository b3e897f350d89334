package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file is the judge of the ordinary days. An event that outlasts a timer allows the cost that the manual names
// for it, on its nodes and for its time. Anything else that ha-sidecar does to a pod or a machine fails the day.

// These are the earliest times at which the manual lets ha-sidecar act.
const (
	silenceCostsAfter        = 40 * time.Second
	silenceCostsByLeaseAfter = 10 * time.Second
	lostKubeletCostsAfter    = 100 * time.Second
	announcedBootCostsAfter  = 5 * time.Minute
	errorsCostAfter          = 10 * time.Second
	stallCostsAfter          = 2 * time.Minute
	earlyTrialAfter          = 30 * time.Second
	trialAfter               = 5 * time.Minute
	releaseTimeout           = 6 * time.Minute
)

const (
	// recoveryShowsWithin is how long ha-sidecar may take to learn that a node or a volume works again.
	recoveryShowsWithin = 5 * time.Second
	// suspectTime is how long a node stays held after an eviction.
	suspectTime = 10 * time.Minute
)

// cost is something that ha-sidecar may do.
type cost struct {
	// name is its key in the totals.
	name string
	// The first intervention must lie between from and until. A move that has begun is finished afterwards.
	from, until time.Time
	covers      func(intervention) bool
	// sparesFragile is true if it must fail no Job, and delete no ephemeral volume.
	sparesFragile bool
	paid          []intervention
}

func (c *cost) allows(i intervention) bool {
	until := c.until.Add(recoveryShowsWithin)
	if len(c.paid) > 0 {
		until = until.Add(fenceEndsWithin)
	}
	return !time.Now().Before(c.from) && !time.Now().After(until) && c.covers(i)
}

// bill has what a day may cost, and what it has cost. The world's lock guards it.
type bill struct {
	currentEvent string
	costs        []*cost
	// forfeited has the workloads whose pod a tool or an allowed cost has ended during the current event.
	forfeited []string
	// These count the evictions of pods that cannot mount, and what the allowed costs have destroyed.
	mountEvictions, refusalEvictions, lostJobs, lostVolumes int
}

func (d *day) openBill() {
	d.onIntervention = d.judge
	d.deletedVolumes = nil // The test of the power fence has drained a node.
}

func (d *day) beginEvent(name string) {
	d.currentEvent = name
	d.forfeited = nil
}

// allow adds a cost, unless its cause ends before its timer does. The machines report that end at the next step.
func (d *day) allow(c *cost) {
	if !c.until.Add(time.Second).Before(c.from) {
		d.logf("the cost %s is allowed from %s to %s", c.name, c.from.Format("04:05"), c.until.Format("04:05"))
		d.costs = append(d.costs, c)
	}
}

// allowFailover lets ha-sidecar treat a machine as failed after a while, if it is away from now for that long.
func (d *day) allowFailover(name string, m *machine, after, lasts time.Duration) {
	d.allow(&cost{name: name, from: time.Now().Add(after), until: time.Now().Add(lasts), covers: func(i intervention) bool { return i.machine == m }})
}

// silenceTimer is how long a node may answer no packet.
func (d *day) silenceTimer() time.Duration {
	if slices.Contains(d.commonFlags, byLease) {
		return silenceCostsByLeaseAfter
	}
	return silenceCostsAfter
}

// allowAnnouncedReboot lets the pods move that a kubelet stops for a reboot. The machine has its boot time.
func (d *day) allowAnnouncedReboot(m *machine, lasts time.Duration) {
	d.allow(&cost{
		name: "announcedReboot", from: time.Now().Add(d.silenceTimer()), until: time.Now().Add(lasts),
		covers: func(i intervention) bool { return i.machine == m && i.kind != switchesOff },
	})
	d.allowFailover("slowBoot", m, announcedBootCostsAfter, lasts)
}

// allowLostPath lets the pods of a driver leave a machine. It keeps its power, since its kubelet responds.
func (d *day) allowLostPath(name string, m *machine, driver string, from, until time.Time) {
	d.allow(&cost{name: name, from: from, until: until, covers: func(i intervention) bool {
		return i.machine == m && i.workload != "" && driverOf(i.workload) == driver
	}})
}

// allowTrial lets the circuit breaker of a driver move the pods of one volume off one node.
func (d *day) allowTrial(driver string, from, until time.Time) {
	trial := &cost{name: "trial", from: from, until: until, sparesFragile: true}
	trial.covers = func(i intervention) bool {
		if len(trial.paid) > 0 {
			first := trial.paid[0]
			return i.machine == first.machine && i.workload != "" && volumeOf(d.templateOf(i.workload)) == volumeOf(d.templateOf(first.workload))
		}
		return i.kind == evicts && i.workload != "" && driverOf(i.workload) == driver
	}
	d.allow(trial)
}

// judge fails the day unless a cost allows an intervention.
func (d *day) judge(i intervention) {
	if d.isPastMountTimeout(i) {
		d.mountEvictions++
		return
	}

	if d.seemsRefusedSinceAFence(i) {
		d.refusalEvictions++
		return
	}

	at := slices.IndexFunc(d.costs, func(c *cost) bool { return c.allows(i) })
	if at < 0 {
		d.violated("after %s: %s", d.currentEvent, i)
		return
	}

	c := d.costs[at]
	c.paid = append(c.paid, i)
	if c.sparesFragile {
		return
	}

	for _, pod := range d.podsOn(i.machine.name) {
		if i.kind == switchesOff || i.workload == workloadOf(pod) {
			d.countLoss(pod)
		}
	}
}

// isPastMountTimeout reports whether an intervention is the eviction for which the annotation asks.
func (d *day) isPastMountTimeout(i intervention) bool {
	mt := i.machine.mounts[i.workload]
	if d.mountTimeout == 0 || i.kind != evicts || mt == nil {
		return false
	}
	if mt.staging || mt.changesOwnership() || mountRetryAfter(mt.failures-1) < d.mountTimeout {
		return false
	}

	return slices.ContainsFunc(d.machinesWithVolumesOf(driverOf(i.workload)), func(other *machine) bool { return other != i.machine })
}

// seemsRefusedSinceAFence reports whether an intervention evicts a new pod that cannot mount on a node which was fenced
// earlier, while no other node tries that driver in vain.
func (d *day) seemsRefusedSinceAFence(i intervention) bool {
	mt := i.machine.mounts[i.workload]
	if i.kind != evicts || mt == nil || mt.failures == 0 || mt.staging || d.podOf(i.workload).Status.Phase != v1.PodPending {
		return false
	}

	for _, other := range d.allWorkloads() {
		isAlike := driverOf(other.Name) == driverOf(i.workload)
		if isAlike && d.isMounting(other.Name) && d.podOf(other.Name).Spec.NodeName != i.machine.name {
			return false
		}
	}

	pv := fakeapi.Get[v1.PersistentVolume](d.api, "", volumeOf(d.templateOf(i.workload)))
	return slices.Contains(volume.ListedNodes(pv, volume.AnnotationFailedNodes), i.machine.name)
}

// machinesWithVolumesOf returns the machines on which a pod runs with a volume of a driver.
func (w *world) machinesWithVolumesOf(driver string) (machines []*machine) {
	for _, m := range w.machines {
		for name := range m.runs {
			if driverOf(name) == driver {
				machines = append(machines, m)
				break
			}
		}
	}
	return machines
}

// countLoss notes a pod that an allowed cost ends.
func (d *day) countLoss(pod *v1.Pod) {
	if len(pod.Spec.Volumes) == 0 || pod.Status.Phase == v1.PodSucceeded || slices.Contains(d.forfeited, workloadOf(pod)) {
		return
	}

	d.forfeited = append(d.forfeited, workloadOf(pod))
	if runsToCompletion(pod) {
		d.lostJobs++
	}
	if hasEphemeralVolume(pod) {
		d.lostVolumes++
	}
}

// forfeitPodsOf notes that a tool ends the pods of a machine, as it would without ha-sidecar.
func (d *day) forfeitPodsOf(m *machine) {
	for _, pod := range d.podsOn(m.name) {
		d.forfeited = append(d.forfeited, workloadOf(pod))
	}
}

// checkLosses judges the Jobs that have failed, and the volumes that were deleted, since its last call.
func (d *day) checkLosses() {
	if lost := sets.New(d.failedJobs...).Delete(d.forfeited...); lost.Len() > 0 {
		d.t.Errorf("after %s: the Jobs %v have failed", d.currentEvent, sets.List(lost))
	}
	if lost := sets.New(d.deletedVolumes...).Delete(d.forfeited...); lost.Len() > 0 {
		d.t.Errorf("after %s: the volumes %v are deleted", d.currentEvent, sets.List(lost))
	}

	d.failedJobs = nil
	d.deletedVolumes = nil
}

// awaitEndOfHolds requires that no hold is left, unless a cost has been paid. The hold after an eviction then has
// its suspect time. That after a storage fence needs a reboot, if no node monitor can report that the old mounts are gone.
func (d *day) awaitEndOfHolds() {
	var paid []intervention
	d.do(func() {
		for _, c := range d.costs {
			paid = append(paid, c.paid...)
		}
	})

	within := time.Minute
	rebooted := sets.New[*machine]()
	if d.refusalEvictions > 0 {
		within = suspectTime
	}
	for _, i := range paid {
		within = suspectTime
		if i.kind == cutsOff && !d.nodeMonitor && !rebooted.Has(i.machine) {
			rebooted.Insert(i.machine)
			d.each(d.forfeitPodsOf, i.machine.name)
			d.rebootByKured(i.machine, toolRun{})
		}
	}

	d.await("all pods run, and no hold or fence is left", within, d.isUnmarked)
}

// addCostsTo counts how often each cost was allowed, and how often it was paid.
func (d *day) addCostsTo(totals map[string]int) {
	for _, c := range d.costs {
		totals["ordinaryCostAllowed/"+c.name]++
		totals["ordinaryCostPaid/"+c.name] += min(1, len(c.paid))
	}

	totals["ordinaryCostPaid/mountTimeout"] += d.mountEvictions
	totals["ordinaryCostPaid/fencedBefore"] += d.refusalEvictions
	totals["ordinaryCostPaid/failedJob"] += d.lostJobs
	totals["ordinaryCostPaid/ephemeralVolume"] += d.lostVolumes
}
