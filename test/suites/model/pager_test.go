package model

import (
	"maps"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// This file has the pager, and checks it against what the pods of a paired history did.

const (
	scrapeEvery = 15 * time.Second
	// pagesWithin is the time of an ordinary failover, and two minutes for a move that is blocked at its end.
	pagesWithin = 90*time.Second + 2*time.Minute
	// longOutage is how long an outage may last without a page, even if it would end by itself.
	longOutage = 10 * time.Minute
	// longOutagePagesWithin adds the time in which a failure shows, and a scrape.
	longOutagePagesWithin = longOutage + visibleWithin + scrapeEvery
	// mountPagesAfter is how long a kubelet may try to mount a volume without a page.
	mountPagesAfter = 5 * time.Minute
	// firstTrialAfter is the cooldown of the circuit breaker.
	firstTrialAfter = 5 * time.Minute
	// rescuedWithin is the longest outage that counts as a failover which has worked.
	rescuedWithin = 3 * time.Minute
)

func seconds(d time.Duration) int { return int(d / time.Second) }

// pager has all critical alerts of the chart, for ha-sidecar cluster and for the sidecar.
type pager struct {
	cluster, sidecar prometheusJob
	// firing and current are the results of prometheusJob.evaluate for the last scrape.
	firing, current []string
	// breakerOpen is true if the last scrape showed a circuit breaker that is not closed.
	breakerOpen bool
	// awaitsHold is true if it showed a pod that waits for the hold of another node to end.
	awaitsHold bool
}

var (
	openBreaker = regexp.MustCompile(`\nha_sidecar_failover_breaker_open\S* 1\n`)
	holdLimit   = regexp.MustCompile(`\nha_sidecar_overdue_waits\S*"HoldLimit"\S* [1-9]`)
)

// pages scrapes each installation, and reports whether a critical alert fires. An alert with max_over_time goes on for
// that long after its cause has ended.
func (w *world) pages() bool {
	p, targets := &w.pager, map[*prometheusJob]*replica{}
	w.do(func() {
		if !w.idle || w.leader != nil {
			targets[&p.cluster] = w.leader
		}
		if w.sidecar {
			targets[&p.sidecar] = w.besideDriver
		}
	})
	before := p.current
	p.firing, p.current, p.breakerOpen, p.awaitsHold = nil, nil, false, false
	for _, job := range []*prometheusJob{&p.cluster, &p.sidecar} {
		r, installed := targets[job]
		if !installed {
			continue
		}

		var page string
		var runs bool
		if w.do(func() { runs = r != nil && !r.dead }); runs {
			page = string(must(r.get("/metrics")))
		}
		firing, current := job.evaluate(criticalRules(), time.Now(), page)
		p.firing, p.current = append(p.firing, firing...), append(p.current, current...)
		p.breakerOpen = p.breakerOpen || openBreaker.MatchString(page)
		p.awaitsHold = p.awaitsHold || holdLimit.MatchString(page)
	}
	if slices.Sort(p.current); !slices.Equal(p.current, before) {
		w.logf("    critical alerts %v", p.current)
	}
	return len(p.firing) > 0
}

// hasCauseToPage is like pages, but leaves out the alerts whose cause has ended.
func (w *world) hasCauseToPage() bool { return w.pages() && len(w.pager.current) > 0 }

// runWithoutPage runs the world until all workloads run.
func (w *world) runWithoutPage(within time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(within); time.Now().Before(end); {
		w.run(time.Second)
		if w.pages() {
			w.t.Fatalf("the pager fires with %v for %+v", w.pager.firing, w.status().Instance.Outages)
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
	for end := time.Now().Add(within); !w.hasCauseToPage(); w.run(5 * time.Second) {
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
	for _, pod := range slices.Sorted(maps.Keys(u.runs)) {
		runs := u.runs[pod]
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

// pageDueAfter adds the boot time for a pod that a graceful shutdown has stopped. Until then it cannot be told
// from a reboot, which needs no person.
func (p pairedHistory) pageDueAfter(g gap) time.Duration {
	for _, i := range p.incidents {
		stoppedIt := g.from >= seconds(i.at) && g.from <= seconds(i.at+machineStopsAfter)
		if i.fault == "a graceful shutdown" && stoppedIt {
			return pagesWithin + nodestate.BootTime
		}
	}
	return pagesWithin
}

// needsPerson plays the history again, with no fault and no repair after a second. It reports whether the pod of a gap
// then stays down.
func (p pairedHistory) needsPerson(t *testing.T, g gap, second int) bool {
	t.Helper()
	p.incidents = slices.DeleteFunc(slices.Clone(p.incidents), func(i incident) bool { return seconds(i.at) > second })
	for n, i := range p.incidents {
		if seconds(i.at+i.lasts) > second {
			p.incidents[n].lasts = never
		}
	}
	return !slices.Contains(p.play(t, false).runs[g.pod][second:], true)
}

// scrape notes what the pager shows at a second.
func (u *uptime) scrape(w *world, second int) {
	if w.hasCauseToPage() {
		u.pagedAt = append(u.pagedAt, second)
	}
	if w.pager.awaitsHold {
		u.awaitsHoldAt = append(u.awaitsHoldAt, second)
	}
	if w.pager.breakerOpen {
		u.breakerOpenAt = append(u.breakerOpenAt, second)
	}
}

// missesPage reports whether a gap has lasted for longer than a time without a page.
func (u uptime) missesPage(g gap, after time.Duration) bool {
	due := g.from + seconds(after)
	return g.to > due && !slices.ContainsFunc(u.pagedAt, func(at int) bool { return at >= g.from && at <= due })
}

// allowForLimits extends the time after which a page is due by the wait for the first trial, or for the end of a hold.
// An obstacle behind such a wait, such as a denied eviction, cannot show before the move begins.
func (u uptime) allowForLimits(g gap, after time.Duration) time.Duration {
	isEarlier := func(at int) bool { return at >= g.from && at <= g.from+seconds(after) }
	if slices.ContainsFunc(u.breakerOpenAt, isEarlier) {
		after += firstTrialAfter
	}
	if slices.ContainsFunc(u.awaitsHoldAt, isEarlier) {
		return max(after, longOutagePagesWithin)
	}
	return after
}

// allowForMount extends the time after which a page is due, if a kubelet is then trying to mount the pod's volume.
func (u uptime) allowForMount(g gap, after time.Duration) time.Duration {
	mounting := u.mounting[g.pod]
	began := g.from + seconds(after)
	if began >= g.to || !mounting[began] {
		return after
	}

	for began > g.from && mounting[began-1] {
		began--
	}
	return max(after, time.Duration(began-g.from)*time.Second+mountPagesAfter+scrapeEvery)
}

func (p pairedHistory) checkPager(t *testing.T, u uptime) {
	t.Helper()
	gaps := u.gaps()
	for _, g := range gaps {
		after := u.allowForMount(g, u.allowForLimits(g, p.pageDueAfter(g)))
		late := u.missesPage(g, after) && p.needsPerson(t, g, g.from+seconds(after))
		if late || u.missesPage(g, longOutagePagesWithin) {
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
