package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

// This file records when the pods of a history ran, and compares two such records for W14.

// oneMove allows for a detach fence's timeout, a power-off and the successor's start. The time that the world's fences
// and stops take comes on top.
const oneMove = 75 * time.Second

// uptime has a value for each workload and each second of a history.
type uptime struct {
	// writes is true while a pod runs with a mount that works. For runs, its node must also reach the API server.
	writes, runs map[string][]bool
	// awaitsTheWorld is true while the workload's fence is at work, or its pod is stopping.
	awaitsTheWorld map[string][]bool
	exemptions     map[string][]exemption
	// destroyed has the excuse for each pod of a workload that has taken a Job, a volume or its own data along.
	destroyed map[string][]exemption
	// objections has what ha-sidecar has done to such pods before Kubernetes, whatever Kubernetes alone does later.
	objections []string
	// keptItsPod is true if optedOutPod was never deleted.
	keptItsPod bool
	// pager has judged the alerts. It is nil for a run with Kubernetes alone.
	pager *pagerJudge
	trace string
}

func newUptime() uptime {
	return uptime{
		writes: map[string][]bool{}, runs: map[string][]bool{}, exemptions: map[string][]exemption{},
		awaitsTheWorld: map[string][]bool{}, destroyed: map[string][]exemption{},
	}
}

func (u *uptime) observe(c *causes) {
	c.noteStrikes()
	c.noteDetaches()

	for _, template := range c.allWorkloads() {
		name := template.Name
		u.runs[name] = append(u.runs[name], c.runsWell(name) || !c.shouldRun(name))

		// A Job has no successor, so it is judged by whether it fails.
		if runsToCompletion(template) {
			continue
		}

		writes := slices.ContainsFunc(c.writersOf(name), func(m *machine) bool { return !m.broken.Has(name) })
		u.writes[name] = append(u.writes[name], writes)
		u.awaitsTheWorld[name] = append(u.awaitsTheWorld[name], c.hasFenceUnderWay(name) || c.hasStoppingPod(name))
		u.exemptions[name] = append(u.exemptions[name], c.exemptionOf(name))
	}

	for _, lost := range c.forfeits.collect() {
		name := workloadOf(lost.pod)
		if usesScratchVolume(lost.pod) && c.wasStruck(name) {
			lost.excuse = scratchVolumeMoves
		}
		if runsToCompletion(lost.pod) && c.isInUsersReboot(c.machine(lost.pod.Spec.NodeName)) {
			lost.excuse = jobEndsWithAReboot
		}
		u.destroyed[name] = append(u.destroyed[name], lost.excuse)
	}
}

func (u *uptime) judgeIntervention(c *causes, i intervention) {
	if objection := c.forfeits.objectTo(i); objection != "" {
		c.logf("THE JUDGE OBJECTS: %s", objection)
		u.objections = append(u.objections, objection)
	}
}

// secondsDown adds up the time in which the pods did not write. A pod that writes without the API server is not down.
func (u uptime) secondsDown() int { return countFalse(u.writes) }

func countFalse(byWorkload map[string][]bool) (n int) {
	for _, values := range byWorkload {
		for _, value := range values {
			if !value {
				n++
			}
		}
	}
	return n
}

// judge returns the seconds from which a pod worked for the time of one move with Kubernetes alone, and had neither
// a working second nor an exemption with ha-sidecar. It also returns the exemptions that have excused such a time.
func (u uptime) judge(alone uptime, pod string) (losses []int, used sets.Set[exemption]) {
	used = sets.New[exemption]()
	for from := range alone.writes[pod] {
		to, fits := u.endOfMove(pod, from)
		if !fits {
			break
		}

		isWorse := func(with, without []bool) bool {
			return !slices.Contains(with[from:to], true) && !slices.Contains(without[from:to], false)
		}
		if !isWorse(u.writes[pod], alone.writes[pod]) && !isWorse(u.runs[pod], alone.runs[pod]) {
			continue
		}

		// Of several exemptions, the last one has kept the pod down.
		var last exemption
		for _, e := range u.exemptions[pod][from:to] {
			last = cmp.Or(e, last)
		}
		if last == "" {
			losses = append(losses, from)
		} else {
			used.Insert(last)
		}
	}
	return losses, used
}

// endOfMove returns the second by which a move must have ended, and whether the history lasts that long.
func (u uptime) endOfMove(pod string, from int) (to int, fits bool) {
	left := oneMove
	for to = from; to < len(u.awaitsTheWorld[pod]); to++ {
		if left == 0 {
			return to, true
		}
		if !u.awaitsTheWorld[pod][to] {
			left -= time.Second
		}
	}
	return to, false
}

// judgeDestroyed returns the workloads that lose more pods than with Kubernetes alone, and have no excuse for that.
// It also returns the excuse of each other pod that is lost only with ha-sidecar.
func (u uptime) judgeDestroyed(alone uptime) (rejected []string, used []exemption) {
	for _, name := range slices.Sorted(maps.Keys(u.destroyed)) {
		// The losses without an excuse sort first, so those of Kubernetes alone are set against them.
		excuses := slices.Sorted(slices.Values(u.destroyed[name]))
		further := excuses[min(len(excuses), len(alone.destroyed[name])):]

		if slices.Contains(further, "") {
			rejected = append(rejected, name)
		} else {
			used = append(used, further...)
		}
	}
	return rejected, used
}

// addComparison adds the downtimes of a history to the totals, and counts the history for each exemption that it needed.
func addComparison(totals map[string]int, with, alone uptime) {
	totals["pairedHistories"]++
	totals["secondsDown"] += with.secondsDown()
	totals["secondsDownAlone"] += alone.secondsDown()
	totals["secondsDownOrCutOff"] += countFalse(with.runs)
	totals["secondsDownOrCutOffAlone"] += countFalse(alone.runs)
	with.pager.addOutagesTo(totals, "pairedHistories/")

	_, excuses := with.judgeDestroyed(alone)
	for _, e := range excuses {
		totals["podsLost/"+string(e)]++
	}

	needed := sets.New(excuses...)
	for pod := range with.writes {
		_, used := with.judge(alone, pod)
		needed = needed.Union(used)
	}

	for e := range needed {
		totals[e.total()]++
	}
	totals["pairedHistoriesWithAnExemption"] += min(1, len(needed))
}

func (e exemption) total() string { return "exemption/" + string(e) }

// newExemptionTotals has a zero for each exemption, so that one that is never used is printed too.
func newExemptionTotals() map[string]int {
	totals := map[string]int{}
	for _, e := range []exemption{newNodeFails, offByTheHistory, offForANeighbour, jobEndsWithAReboot, scratchVolumeMoves} {
		totals[e.total()] = 0
	}
	for _, e := range directExemptions {
		totals[e.name.total()] = 0
	}
	return totals
}
