package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

// This file records when the pods of a history ran, and compares two such records for W14.

// oneMove allows for a detach fence's timeout, a power-off and the successor's start.
const oneMove = 75 * time.Second

// uptime has a value for each workload and each second of a history.
type uptime struct {
	// writes is true while a pod runs with a mount that works. For runs, its node must also reach the API server.
	writes, runs map[string][]bool
	exemptions   map[string][]exemption
	// destroyed has the workloads whose Job has failed, or whose ephemeral volume was deleted. The value is true if
	// their node had failed before.
	destroyed map[string]bool
	// keptItsPod is true if optedOutPod was never deleted.
	keptItsPod bool
	// pager has judged the alerts. It is nil for a run with Kubernetes alone.
	pager *pagerJudge
	trace string
}

func newUptime() uptime {
	return uptime{
		writes: map[string][]bool{}, runs: map[string][]bool{}, exemptions: map[string][]exemption{},
		destroyed: map[string]bool{},
	}
}

func (u *uptime) observe(c *causes) {
	c.noteStrikes()

	for _, template := range c.allWorkloads() {
		name := template.Name
		u.runs[name] = append(u.runs[name], c.runsWell(name) || !c.shouldRun(name))

		// A Job has no successor, so it is judged by whether it fails.
		if runsToCompletion(template) {
			continue
		}

		writes := slices.ContainsFunc(c.writersOf(name), func(m *machine) bool { return !m.broken.Has(name) })
		u.writes[name] = append(u.writes[name], writes)
		u.exemptions[name] = append(u.exemptions[name], c.exemptionOf(name))
	}

	for _, name := range slices.Concat(c.failedJobs, c.deletedVolumes) {
		if _, known := u.destroyed[name]; !known {
			u.destroyed[name] = c.wasStruck(name)
		}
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
	for from := range len(alone.writes[pod]) - seconds(oneMove) {
		to := from + seconds(oneMove)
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

// judgeDestroyed returns the workloads that lose their Job or their ephemeral volume only with ha-sidecar.
func (u uptime) judgeDestroyed(alone uptime) (rejected, excused []string) {
	for _, name := range slices.Sorted(maps.Keys(u.destroyed)) {
		if _, alsoAlone := alone.destroyed[name]; alsoAlone {
			continue
		}

		if nodeHadFailed := u.destroyed[name]; nodeHadFailed {
			excused = append(excused, name)
		} else {
			rejected = append(rejected, name)
		}
	}
	return rejected, excused
}

// addComparison adds the downtimes of a history to the totals, and counts the history for each exemption that it needed.
func addComparison(totals map[string]int, with, alone uptime) {
	totals["pairedHistories"]++
	totals["secondsDown"] += with.secondsDown()
	totals["secondsDownAlone"] += alone.secondsDown()
	totals["secondsDownOrCutOff"] += countFalse(with.runs)
	totals["secondsDownOrCutOffAlone"] += countFalse(alone.runs)
	with.pager.addOutagesTo(totals, "pairedHistories/")

	needed := sets.New[exemption]()
	if _, excused := with.judgeDestroyed(alone); len(excused) > 0 {
		needed.Insert(endsWithItsPod)
	}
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
	totals := map[string]int{lowerOrdinalIsDown.total(): 0, newNodeFails.total(): 0, endsWithItsPod.total(): 0}
	for _, e := range directExemptions {
		totals[e.name.total()] = 0
	}
	return totals
}
