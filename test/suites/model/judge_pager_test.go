package model

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the pager, and what scenarios expect of it. Its judge for random histories is in judge_deadlines_test.go.

const (
	scrapeEvery = 15 * time.Second
	// pagesWithin is the time of an ordinary failover, and two minutes for a move that is blocked at its end.
	pagesWithin = 90*time.Second + 2*time.Minute
	// longOutagePagesWithin is the latest time of any page. It allows for the failure to show, and for a scrape.
	longOutagePagesWithin = maintenancePagesAfter + visibleWithin + scrapeEvery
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
	// podsByNamespace has the number of pods that the alerts in current name. The key "" is for an alert without a namespace.
	podsByNamespace map[string]int
	// With timesAlone, alone gets the same scrapes without a leader's own page. timedByNamespace is its result.
	timesAlone       bool
	alone            [2]prometheusJob
	timedByNamespace map[string]int
	// reportedAt is the last scrape at which each installation reported the pods that are down.
	reportedAt time.Time
}

// ownPages matches the metric by which a leader brings a page forward.
var ownPages = regexp.MustCompile(`(?m)^ha_sidecar_paging_pods.*\n`)

// addPods adds the value of each alert to its namespace.
func addPods(byNamespace map[string]int, alerts map[string]float64) {
	for alert, value := range alerts {
		_, series, _ := strings.Cut(alert, "{")
		byNamespace[labelValue(series, "pod_namespace")] += int(value)
	}
}

// pages scrapes each installation, and reports whether a critical alert fires. An alert goes on for two minutes
// after its cause has ended.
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
	p.firing, p.current, p.podsByNamespace = nil, nil, map[string]int{}
	p.timedByNamespace = map[string]int{}
	allReport := true
	for i, job := range []*prometheusJob{&p.cluster, &p.sidecar} {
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
		p.firing = append(p.firing, firing...)
		p.current = slices.AppendSeq(p.current, maps.Keys(current))
		addPods(p.podsByNamespace, current)

		allReport = allReport && strings.Contains(page, "\nha_sidecar_reports_outages 1")
		if p.timesAlone {
			_, timed := p.alone[i].evaluate(criticalRules(), time.Now(), ownPages.ReplaceAllString(page, ""))
			addPods(p.timedByNamespace, timed)
		}
	}
	if allReport {
		p.reportedAt = time.Now()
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

// listedOutages returns the pods that status lists as down, in its order.
func (w *world) listedOutages() []status.Outage {
	var running []*replica
	w.do(func() {
		running = slices.DeleteFunc([]*replica{w.leader, w.besideDriver}, func(r *replica) bool { return r == nil || r.dead || w.apiDown })
	})
	reports := make([]status.Report, len(running))
	for i, r := range running {
		check(json.Unmarshal(must(r.get(status.Path)), &reports[i]))
	}
	s, _ := statuscmd.Summarize(reports)
	return s.Down
}

func describeOutages(outages ...status.Outage) string {
	var b strings.Builder
	for _, o := range outages {
		fmt.Fprintf(&b, "{%s on %s since %s, %s, pages %v: %q, error %q, remedy %q, command %q}",
			o.Name, o.Node, o.Since.Format("04:05"), o.Reason, o.Pages, o.Message, o.LastError, o.Remedy, o.Command)
	}
	return b.String()
}
