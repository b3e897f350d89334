package model

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// statusGauges has the values of the series that repeat a fact of ha-sidecar status, without their prefix. It leaves
// out those that are 0.
type statusGauges map[string]int

var statusGaugeLine = regexp.MustCompile(`(?m)^ha_sidecar_((?:acting|failover_info|failover_breaker_\w+|failover_failing_nodes|` +
	`pods_down|paging_pods|stateful_pods|protected_pods|unprotected_pods|held_nodes|setup_problems|overdue_waits)(?:\{.*\})?) (\d+)$`)

func (g statusGauges) add(n int, format string, labels ...any) {
	if n != 0 {
		g[fmt.Sprintf(format, labels...)] += n
	}
}

func (g statusGauges) countIf(is bool, format string, labels ...any) {
	if is {
		g.add(1, format, labels...)
	}
}

// scrapedGauges reads the metrics. It adds up the overdue waits, whose reasons the report has only in sentences.
func (r *replica) scrapedGauges() statusGauges {
	g := statusGauges{}
	for _, line := range statusGaugeLine.FindAllStringSubmatch(string(must(r.get("/metrics"))), -1) {
		if strings.HasPrefix(line[1], "overdue_waits") {
			line[1] = "overdue_waits"
		}
		g.add(must(strconv.Atoi(line[2])), "%s", line[1])
	}
	return g
}

// reportedGauges returns what the metrics must be according to ha-sidecar status.
func (r *replica) reportedGauges() statusGauges {
	var report status.Report
	check(json.Unmarshal(must(r.get(status.Path)), &report))
	// The gauges leave out the pods of other installations. Each pod of the model has one volume.
	report.Pods = slices.DeleteFunc(report.Pods, func(p status.Pod) bool { return len(p.Unwatched) > 0 })
	s, _ := statuscmd.Summarize([]status.Report{report})
	g, in := statusGauges{}, report.Instance
	g.countIf(in.Acting, "acting")
	g.add(1, "failover_info{driver=%q,fence=%q,mode=%q,scope=%q}", in.Name, in.Fence, in.Mode, in.Scope)
	halfOpen := in.Breaker.State == status.BreakerHalfOpen
	g.countIf(halfOpen || in.Breaker.State == "open", "failover_breaker_open")
	g.countIf(halfOpen, "failover_breaker_half_open")
	g.add(len(in.Breaker.Failing), "failover_failing_nodes")
	for _, o := range s.Down {
		g.add(1, `pods_down{blocked="%t",reason=%q}`, o.Blocked, o.Reason)
		g.countIf(o.Pages, "paging_pods{pod_namespace=%q,reason=%q}", o.Namespace, o.Reason)
	}
	g.add(s.Protection.Pods, "stateful_pods")
	for failure, coverage := range map[status.Failure]status.Coverage{status.DeadNode: s.Protection.DeadNode, status.LostPath: s.Protection.LostPath} {
		g.add(coverage.Protected, "protected_pods{failure=%q}", failure)
		for reason, n := range coverage.Blocked {
			g.add(n, "unprotected_pods{failure=%q,reason=%q}", failure, reason)
		}
	}
	for _, node := range in.Nodes {
		g.countIf(node.Hold != "", "held_nodes")
	}
	for _, p := range in.Problems {
		g.countIf(p.Code == status.WaitOverdue, "overdue_waits")
		g.countIf(p.Code != status.WaitOverdue, "setup_problems{code=%q}", p.Code)
	}
	return g
}

// compareGauges returns the gauges of a process, and fails unless they agree with its status. The controllers can
// act between the two requests, so only a difference that repeats counts.
func (w *world) compareGauges(r *replica) statusGauges {
	w.t.Helper()
	var reported, scraped statusGauges
	for range 3 {
		if reported, scraped = r.reportedGauges(), r.scrapedGauges(); maps.Equal(reported, scraped) {
			return scraped
		}
	}
	w.t.Fatalf("(-status +metrics):\n%s", cmp.Diff(reported, scraped))
	return nil
}

func TestGaugesAgreeWithStatus(t *testing.T) {
	cutOne := func(w *world) { w.cut("n1") }
	for name, c := range map[string]struct {
		setup setup
		fault func(*world)
		// shows has parts of series that must appear, so that the comparison is not one of zeros.
		shows []string
	}{
		"only a class declares a fence": {setup{detachFence: true, noPower: true}, cutOne, []string{`fence="detach"`, `blocked="false"`, "held_nodes"}},
		"there are two fences":          {setup{detachFence: true}, cutOne, []string{`fence="detach, power"`}},
		"there is no fence":             {setup{noPower: true}, cutOne, []string{`fence="none"`, "unprotected_pods", "paging_pods"}},
		"failover only observes":        {setup{mode: plan.ModeObserve}, cutOne, []string{`mode="observe"`, "NotEnforcing"}},
		"the power fence fails":         {setup{}, (*world).hangWithFailingOff, []string{`blocked="true"`, "overdue_waits"}},
		"too many nodes fail":           {setup{}, func(w *world) { w.cut("n0", "n1", "n2") }, []string{"breaker_open"}},
		"a path is lost":                {setup{}, func(w *world) { w.each((*machine).losePaths, "n1") }, []string{"held_nodes"}},
		"a sidecar fences":              {setup{sidecar: true, storageFence: classfence.Detach}, cutOne, []string{`fence="detach"`, "held_nodes"}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.setup, func(w *world) {
				seen := statusGauges{}
				compareFor := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); {
						w.run(10 * time.Second)
						maps.Copy(seen, w.compareGauges(w.leader))
						if w.sidecar {
							maps.Copy(seen, w.compareGauges(w.besideDriver))
						}
					}
				}
				compareFor(20 * time.Second)
				c.fault(w)
				compareFor(4 * time.Minute)
				w.changeLeaderAndRun(0)
				compareFor(30 * time.Second)
				for _, part := range c.shows {
					if !strings.Contains(fmt.Sprint(seen), part) {
						t.Errorf("no series has %s: %v", part, seen)
					}
				}
			})
		})
	}
}

// The alert HASidecarWaitOverdue is the only warning for a pod that is blocked and does not page.
func TestPodThatCannotStartKeepsAWaitOverdue(t *testing.T) {
	for name, fault := range map[string]func(*machine){
		"its mount fails":            func(m *machine) { m.neverMounts = true },
		"its kubelet starts nothing": func(m *machine) { m.mute = true },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{fixedPlacement: true}, func(w *world) {
				w.each(func(m *machine) { fault(m); w.forceDelete("db-4") }, "n4")
				for range 4 {
					w.run(4 * time.Minute)
					if g := w.compareGauges(w.leader); g["overdue_waits"] == 0 {
						t.Fatalf("no wait is overdue: %v", g)
					}
				}
			})
		})
	}
}
