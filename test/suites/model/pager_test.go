package model

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// This file checks the pager against what the pods of a paired history did.

const (
	scrapeEvery = 15 * time.Second
	// pagesWithin is the time of an ordinary failover, and two minutes for a move that is blocked at its end.
	pagesWithin = 90*time.Second + 2*time.Minute
	// rescuedWithin is the longest outage that counts as a failover which has worked.
	rescuedWithin = 3 * time.Minute
)

func seconds(d time.Duration) int { return int(d / time.Second) }

// pages is the condition of the alert HASidecarPodDown.
func (w *world) pages() bool {
	var down string
	for line := range strings.Lines(string(must(w.leader.get("/metrics")))) {
		if series, found := strings.CutPrefix(line, "ha_sidecar_pods_down"); found {
			down += strings.TrimSpace(series) + " "
		}
	}
	if down != w.lastDown {
		w.logf("    gauge %s", down)
	}
	w.lastDown = down
	return strings.Contains(down, `blocked="true"`)
}

// runWithoutPage runs the world until all workloads run.
func (w *world) runWithoutPage(within time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(within); time.Now().Before(end); {
		w.run(time.Second)
		if w.pages() {
			w.t.Fatalf("the pager fires for %+v", w.status().Instance.Outages)
		}
		var recovered bool
		if w.do(func() { recovered = w.allRun() }); recovered {
			return
		}
	}
	w.t.Fatalf("not all pods run within %v", within)
}

// awaitPage runs the world until the pager fires.
func (w *world) awaitPage(within time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(within); !w.pages(); w.run(5 * time.Second) {
		if time.Now().After(end) {
			w.t.Fatalf("no page within %v for %+v", within, w.status().Instance.Outages)
		}
	}
}

// isScrapeDue scrapes more often at the start of an outage, where a short false page would hide.
func (u uptime) isScrapeDue(second int) bool {
	for _, runs := range u.runs {
		if !runs[second] && runs[max(0, second-seconds(pagesWithin)/2)] {
			return second%3 == 0
		}
	}
	return second%seconds(scrapeEvery) == 0
}

// gap is a time in which a pod did not run, in seconds of the history.
type gap struct {
	pod      string
	from, to int
	// moved is true if another pod has ended it.
	moved bool
}

func (u uptime) gaps() (gaps []gap) {
	for pod, runs := range u.runs {
		for s := 0; s < len(runs); s++ {
			g := gap{pod: pod, from: s, to: s}
			for ; s < len(runs) && !runs[s]; s++ {
				g.to++
			}
			if g.to > g.from {
				g.moved = g.to < len(runs) && u.uids[pod][g.to] != u.uids[pod][g.from]
				gaps = append(gaps, g)
			}
		}
	}
	return gaps
}

// neededNoOne reports whether a pod was moved soon after a single fault, and without any repair.
func (p pairedHistory) neededNoOne(g gap) bool {
	faults := 0
	for _, i := range p.incidents {
		begins, ends := seconds(i.at), seconds(i.at+i.lasts)
		if ends >= g.from && ends <= g.to {
			return false
		}
		if begins <= g.to && ends > g.from {
			faults++
		}
	}
	return faults == 1 && g.moved && g.to-g.from <= seconds(rescuedWithin)
}

// pageDueAfter adds the boot time for a pod that a graceful shutdown has stopped. The power fence waits that long, and
// needs no person for it.
func (p pairedHistory) pageDueAfter(g gap) time.Duration {
	for _, i := range p.incidents {
		stoppedIt := g.from >= seconds(i.at) && g.from <= seconds(i.at+machineStopsAfter)
		if p.power && i.fault == "a graceful shutdown" && stoppedIt {
			return pagesWithin + nodestate.BootTime
		}
	}
	return pagesWithin
}

func (p pairedHistory) checkPager(t *testing.T, u uptime) {
	t.Helper()
	gaps := u.gaps()
	for _, g := range gaps {
		due := g.from + seconds(p.pageDueAfter(g))
		inTime := func(at int) bool { return at >= g.from && at <= due }
		if g.to > due && !slices.ContainsFunc(u.pagedAt, inTime) {
			t.Errorf("pod %s is down from second %d to %d, and the pager fires at %v", g.pod, g.from, g.to, u.pagedAt)
		}
	}
	for _, at := range u.pagedAt {
		// The cluster shows a recovery only with the kubelet's next report.
		explains := func(g gap) bool { return at >= g.from && at <= g.to+seconds(renewInterval) && !p.neededNoOne(g) }
		if !slices.ContainsFunc(gaps, explains) {
			t.Errorf("the pager fires at second %d, although no pod needs a person: %+v", at, gaps)
			return
		}
	}
}
