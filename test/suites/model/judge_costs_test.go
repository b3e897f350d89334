package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// This file is the judge of the ordinary days. An event that outlasts a timer allows the cost that the manual names
// for it, on its nodes and for its time. Anything else that ha-sidecar does to a pod or a machine fails the day.

// These are the earliest times at which the manual lets ha-sidecar act.
const (
	silenceCostsAfter       = 40 * time.Second
	lostKubeletCostsAfter   = 100 * time.Second
	announcedBootCostsAfter = 5 * time.Minute
	errorsCostAfter         = 10 * time.Second
	stallCostsAfter         = 2 * time.Minute
	earlyTrialAfter         = 30 * time.Second
	trialAfter              = 5 * time.Minute
	firstMountCostsAfter    = 5 * time.Minute
	releaseTimeout          = 6 * time.Minute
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
	// machine is the one that seems to fail, or nil.
	machine *machine
	paid    []intervention
}

func (c *cost) allows(w *world, i intervention) bool {
	// A fence that has begun in time may cut the node off, and free its pods, only at its end.
	until := c.until.Add(recoveryShowsWithin)
	if end := w.endOfFences(i.machine, until); end.After(until) {
		until = end.Add(recoveryShowsWithin)
	}
	if len(c.paid) > 0 {
		until = until.Add(fenceEndsWithin)
	}
	return !time.Now().Before(c.from) && !time.Now().After(until) && c.covers(i)
}

// bill has what a day may cost, and what it has cost. The world's lock guards it.
type bill struct {
	currentEvent string
	costs        []*cost
	forfeits     *forfeits
	// forfeited has the pods that a tool, a power cut or an allowed move ends.
	forfeited []types.UID
	// cutOff has the pods that are left to Kubernetes, and have lost their volume to the network fence of a neighbour.
	cutOff []*v1.Pod
	// seemedToFail has the volumes that a machine had while it seemed to fail, and when the last fence for that can land.
	// An entry ends once the volume works there after that time.
	seemedToFail map[publication]time.Time
	// touched has the pods that ha-sidecar has deleted, fenced or switched off.
	touched sets.Set[types.UID]
	// lostSets counts the StatefulSets that Kubernetes has lost by itself.
	lostSets int
	// These count the evictions of pods that cannot mount.
	mountEvictions, refusalEvictions int
	// excused has the excuse for each Job or ephemeral volume that ha-sidecar has cost.
	excused []exemption
}

// cutOffWithANeighbour is for a Job or an ephemeral volume on a node whose addresses the storage blocks for another pod.
const cutOffWithANeighbour exemption = "jobOrVolume/networkFenceForANeighbour"

func (d *day) openBill() {
	d.onIntervention = d.judge
	d.touched = sets.New[types.UID]()
	d.forfeits = newForfeits(d.world)
	d.afterStep = func() {
		d.do(d.checkLosses)
		d.do(d.giveUpLostSets)
	}
}

// allow adds a cost, unless its cause ends before its timer does. The machines report that end at the next step.
func (d *day) allow(c *cost) {
	if !c.until.Add(time.Second).Before(c.from) {
		d.logf("the cost %s is allowed from %s to %s", c.name, c.from.Format("04:05"), c.until.Format("04:05"))
		d.costs = append(d.costs, c)
		d.noteSeemingFailure(c)
	}
}

func (d *day) noteSeemingFailure(c *cost) {
	for _, template := range d.allWorkloads() {
		if pod := d.podOf(template.Name); c.machine != nil && pod != nil && pod.Spec.NodeName == c.machine.name {
			d.noteFailedVolume(template.Name, c.machine, c.until)
		}
	}
}

func (d *day) noteFailedVolume(workload string, m *machine, until time.Time) {
	if d.seemedToFail == nil {
		d.seemedToFail = map[publication]time.Time{}
	}
	d.seemedToFail[publication{workload, m.name}] = until.Add(recoveryShowsWithin + fenceEndsWithin)
}

// allowFailover lets ha-sidecar treat a machine as failed after a while, if it is away from now for that long.
func (d *day) allowFailover(name string, m *machine, after, lasts time.Duration) {
	d.allow(&cost{
		name: name, machine: m, from: time.Now().Add(after), until: time.Now().Add(lasts),
		covers: func(i intervention) bool { return i.machine == m },
	})
}

// silenceTimer is how long a node may answer no packet.
func (d *day) silenceTimer() time.Duration { return cmp.Or(d.silenceToFail(), silenceCostsAfter) }

// allowAnnouncedReboot lets the pods move that a kubelet stops for a reboot. The machine has its boot time.
func (d *day) allowAnnouncedReboot(m *machine, lasts time.Duration) {
	d.allow(&cost{
		name: "announcedReboot", machine: m, from: time.Now().Add(d.silenceTimer()), until: time.Now().Add(lasts),
		covers: func(i intervention) bool { return i.machine == m && i.kind != switchesOff },
	})
	d.allowFailover("slowBoot", m, announcedBootCostsAfter, lasts)
}

// allowLostPath lets the pods of a driver leave a machine. It keeps its power, since its kubelet responds.
func (d *day) allowLostPath(name string, m *machine, driver string, from, until time.Time) {
	d.allow(&cost{name: name, machine: m, from: from, until: until, covers: func(i intervention) bool {
		return i.machine == m && i.workload != "" && driverOf(i.workload) == driver
	}})
}

// allowTrial lets a circuit breaker move the pods of one affected volume off one node.
func (d *day) allowTrial(affected func(workload string) bool, from, until time.Time) {
	trial := &cost{name: "trial", from: from, until: until}
	trial.covers = func(i intervention) bool {
		if len(trial.paid) > 0 {
			first := trial.paid[0]
			return i.machine == first.machine && i.workload != "" && volumeOf(d.templateOf(i.workload)) == volumeOf(d.templateOf(first.workload))
		}
		return i.kind == evicts && i.workload != "" && affected(i.workload)
	}
	d.allow(trial)
}

// judge fails the day unless a cost allows an intervention.
func (d *day) judge(i intervention) {
	d.noteTouchedPods(i)

	if d.hitsNeighbourOfANetworkFence(i) {
		d.cutOff = append(d.cutOff, i.pod)
	} else if objection := d.objectTo(i); objection != "" {
		d.violated("after %s: %s", d.currentEvent, objection)
		return
	}

	if d.isPastMountTimeout(i) {
		d.mountEvictions++
		d.forfeitScratchVolumes(i)
		return
	}

	if d.seemsRefusedSinceAFence(i) {
		d.refusalEvictions++
		d.forfeitScratchVolumes(i)
		return
	}

	at := slices.IndexFunc(d.costs, func(c *cost) bool { return c.allows(d.world, i) })
	if at < 0 {
		d.violated("after %s: %s", d.currentEvent, i)
		return
	}

	c := d.costs[at]
	c.paid = append(c.paid, i)
	d.forfeitScratchVolumes(i)
	if i.workload != "" {
		d.noteFailedVolume(i.workload, i.machine, c.until)
	}
}

// objectTo is stricter than in W14. After a power cut all machines were off a moment ago, which excuses nothing.
func (d *day) objectTo(i intervention) string {
	objection := d.forfeits.objectTo(i)
	if objection == "" && isAlive(i.pod) && isLeftToKubernetes(i.pod) && i.machine.on {
		return fmt.Sprintf("%s before Kubernetes has deleted that pod, although its machine is on again", i)
	}
	return objection
}

// hitsNeighbourOfANetworkFence reports whether a pod that is left to Kubernetes loses its volume to a fence that
// another pod needs, and that can only block the whole node.
func (d *day) hitsNeighbourOfANetworkFence(i intervention) bool {
	isLeft := isAlive(i.pod) && isLeftToKubernetes(i.pod)
	return isLeft && i.kind == cutsOff && d.storageFence == classfence.Network && d.hasVolumeToFree(i.machine)
}

// forfeitScratchVolumes notes the servers that an allowed intervention moves.
func (d *day) forfeitScratchVolumes(i intervention) {
	for _, pod := range d.podsOn(i.machine.name) {
		isHit := i.kind == switchesOff || i.workload == workloadOf(pod)

		// ha-sidecar may have marked the pod as Failed just before its deletion.
		if isHit && usesScratchVolume(pod) && pod.DeletionTimestamp == nil && !slices.Contains(d.forfeited, pod.UID) {
			d.forfeited = append(d.forfeited, pod.UID)
			d.excused = append(d.excused, scratchVolumeMoves)
		}
	}
}

// restartCutOffPods is the user who is paged for the pods that a network fence has hit, and deletes them.
func (d *day) restartCutOffPods() {
	for _, hit := range d.cutOff {
		if pod := d.pods[hit.Name]; isAlive(pod) && pod.UID == hit.UID {
			d.logf("a user deletes %s", pod.Name)
			d.forfeited = append(d.forfeited, pod.UID)
			d.excused = append(d.excused, cutOffWithANeighbour)
			d.deleteGracefully(pod)
		}
	}
	d.cutOff = nil
}

func (d *day) noteTouchedPods(i intervention) {
	if i.pod != nil {
		d.touched.Insert(i.pod.UID)
	}
	if i.kind == switchesOff {
		d.touched.Insert(slices.Collect(maps.Values(i.machine.runs))...)
	}
}

// giveUpLostSets expects no more of a StatefulSet that Kubernetes has lost by itself, as after a drain of its majority.
func (d *day) giveUpLostSets() {
	for _, template := range d.workloads {
		lower, higher := d.membersAround(template)
		set := append([]*v1.Pod{template}, higher...)
		if len(lower) > 0 || d.givenUp.Has(template.Name) || !d.isLostByKubernetes(set) {
			continue
		}

		d.logf("Kubernetes has lost the StatefulSet of %s by itself", template.Name)
		d.lostSets++
		for _, member := range set {
			d.givenUp.Insert(member.Name)
		}
	}
}

// isLostByKubernetes reports whether a set is stuck, and ha-sidecar has touched none of the members that it lacks. It is
// stuck if all its other members run, and one before the first gap is not Ready all the same.
func (d *day) isLostByKubernetes(set []*v1.Pod) bool {
	var hasGap, isStuck bool
	for _, member := range set {
		pod, uid := d.pods[member.Name], d.lastUID[member.Name]
		switch {
		case pod == nil, wasShutDown(pod):
			if !d.endedByOthers.Has(uid) || d.touched.Has(uid) {
				return false
			}
			hasGap = true
		case !isAlive(pod), !d.runsWell(member.Name):
			return false
		case !hasGap && !looksReady(pod) && !d.passesProbe(pod):
			isStuck = true
		}
	}
	return hasGap && isStuck
}

// mountHasFailedFor returns for how long a volume has failed to attach or to mount. It is zero while the volume is written.
func (d *day) mountHasFailedFor(m *machine, workload string) time.Duration {
	if va := d.attachments[workload]; va != nil && va.Spec.NodeName == m.name && va.Status.AttachError != nil {
		return time.Since(va.Status.AttachError.Time.Time)
	}
	if mt := m.mounts[workload]; mt != nil && !mt.staging && !mt.changesOwnership() {
		return mountRetryAfter(mt.failures - 1)
	}
	return 0
}

// isPastMountTimeout reports whether an intervention is the eviction for which the annotation asks, or that of a pod
// which has never started.
func (d *day) isPastMountTimeout(i intervention) bool {
	timeout := d.mountTimeout
	if timeout == 0 && i.pod != nil && i.pod.Status.Phase == v1.PodPending {
		timeout = firstMountCostsAfter
	}
	if timeout == 0 || i.kind != evicts || d.mountHasFailedFor(i.machine, i.workload) < timeout {
		return false
	}

	return slices.ContainsFunc(d.machinesWithVolumesOf(driverOf(i.workload)), func(other *machine) bool { return other != i.machine })
}

// seemsRefusedSinceAFence reports whether an intervention evicts a new pod that cannot mount on a node which seemed to
// fail earlier, while no other node tries that driver in vain.
func (d *day) seemsRefusedSinceAFence(i intervention) bool {
	mt := i.machine.mounts[i.workload]
	if i.kind != evicts || mt == nil || mt.failures == 0 || mt.staging || d.podOf(i.workload).Status.Phase != v1.PodPending {
		return false
	}

	isAlike := func(other *v1.Pod) bool { return driverOf(other.Name) == driverOf(i.workload) }
	for _, other := range d.allWorkloads() {
		if isAlike(other) && d.isMounting(other.Name) && d.podOf(other.Name).Spec.NodeName != i.machine.name {
			return false
		}
	}

	// Both drivers have one storage cluster, which may block the node's address. A volume of the driver that works there
	// would disprove that.
	hasFailedThere := func(other *v1.Pod) bool {
		_, seemedToFail := d.seemedToFail[publication{other.Name, i.machine.name}]
		return seemedToFail
	}
	worksThere := func(other *v1.Pod) bool { return isAlike(other) && d.worksOn(other.Name, i.machine) }

	all := d.allWorkloads()
	return hasFailedThere(d.templateOf(i.workload)) || slices.ContainsFunc(all, hasFailedThere) && !slices.ContainsFunc(all, worksThere)
}

// machinesWithVolumesOf returns the machines on which a pod runs with a volume of a driver.
func (w *world) machinesWithVolumesOf(driver string) []*machine {
	return w.machinesThatRun(usesDriver(driver))
}

func usesDriver(driver string) func(workload string) bool {
	return func(workload string) bool { return driverOf(workload) == driver }
}

func (w *world) machinesThatRun(matches func(workload string) bool) (machines []*machine) {
	for _, m := range w.machines {
		for name := range m.runs {
			if matches(name) {
				machines = append(machines, m)
				break
			}
		}
	}
	return machines
}

// forfeitPodsOf notes that a tool ends the pods of a machine, as it would without ha-sidecar.
func (d *day) forfeitPodsOf(m *machine) {
	for _, pod := range d.podsOn(m.name) {
		d.forfeited = append(d.forfeited, pod.UID)
	}
}

// forfeitJobsOf notes that the Jobs of a machine end with its power, as they would without ha-sidecar.
func (d *day) forfeitJobsOf(m *machine) {
	for _, pod := range d.podsOn(m.name) {
		if runsToCompletion(pod) {
			d.forfeited = append(d.forfeited, pod.UID)
		}
	}
}

// checkLosses judges the pods that have taken a Job, a volume or their own data along. It must run each second.
func (d *day) checkLosses() {
	for _, lost := range d.forfeits.collect() {
		switch {
		case slices.Contains(d.forfeited, lost.pod.UID), d.endedByOthers.Has(lost.pod.UID):
		case lost.excuse != "":
			d.excused = append(d.excused, lost.excuse)
		default:
			d.violated("after %s: pod %s on %s loses its Job, its volume or its data", d.currentEvent, lost.pod.Name, lost.pod.Spec.NodeName)
		}
	}

	// A volume that a drain has left on a machine is fenced at no cost, since no pod uses it there.
	for name, attachment := range d.attachments {
		m, pod := d.machine(attachment.Spec.NodeName), d.podOf(name)
		isLeftOver := pod == nil || pod.Spec.NodeName != m.name
		if isLeftOver && !m.responds() && time.Since(m.renewed) >= d.silenceTimer() {
			d.noteFailedVolume(name, m, time.Now())
		}
	}

	maps.DeleteFunc(d.seemedToFail, func(p publication, lastFence time.Time) bool {
		return time.Now().After(lastFence) && d.worksOn(p.volume, d.machine(p.node))
	})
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

	// The suspect time doubles if a volume fails on its node again.
	if d.refusalEvictions > 0 && len(paid) > 0 {
		within = 2 * suspectTime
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
	totals["ordinarySetsLostByKubernetes"] += d.lostSets
	totals["ordinaryCostPaid/fencedBefore"] += d.refusalEvictions

	for _, e := range []exemption{offByTheHistory, offForANeighbour, cutOffWithANeighbour, scratchVolumeMoves} {
		totals["ordinaryPodsLost/"+string(e)] += 0 // prints one that is never used too
	}
	for _, e := range d.excused {
		totals["ordinaryPodsLost/"+string(e)]++
	}
}
