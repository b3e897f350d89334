package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
)

const preamble = `Provisioning on a real control plane. ha-sidecar, external-provisioner and the floor take turns. The floor
is the benchmark itself, without a driver, events or rate limit: it creates a PersistentVolume as soon as
kube-controller-manager annotates the claim, and deletes it as soon as it is released. Both programs use
the same API server and driver and run as cluster administrator. As by default, ha-sidecar uses a lease and
csi-provisioner does not. The StorageClass binds immediately. After one warm-up volume, all claims are
created as fast as the API server allows, and deleted likewise once all writes have stopped.
  PVs/s        claims divided by the time from the first create to the watch event of the last volume
  bound/s      the same, until the last claim is bound
  deleted/s    the same, from the first delete of a claim until the last PersistentVolume is gone
  p50, p99     time from the request for a claim to its outcome; all are requested at once
  calls        driver calls over the whole run
  writes       API writes per volume, from the audit log, excluding leases and events
  KCM          all requests of kube-controller-manager's binder and its PV and PVC protection controllers
Figures are medians over the runs, with minimum and maximum.
`

// Result is provision.json.
type Result struct {
	Started time.Time `json:"started"`
	CPUs    int       `json:"cpus"`
	// Latency of the driver, in seconds.
	Latency float64  `json:"driverLatencySeconds"`
	Phases  []*Phase `json:"phases"`
}

func (p *Phase) print(w io.Writer) {
	_, _ = fmt.Fprintf(w, "  load of the machine: %s before, %s after\n", p.LoadBefore, p.LoadAfter)
	p.printRows(w)
	p.printKinds(w)
	if p.Memory != nil {
		p.Memory.print(w)
	}
	if p.Capacity != nil {
		p.Capacity.print(w)
	}
}

func (p *Phase) printRows(w io.Writer) {
	if len(p.Rows) == 0 {
		return
	}
	heads := []report.Head{{}, {What: "runs x claims"}}
	for _, r := range p.Rows {
		heads[0].Titles = append(heads[0].Titles, r.Side)
		heads[1].Titles = append(heads[1].Titles, fmt.Sprintf("%d x %d", r.Runs, r.Claims))
	}
	lines := make([]report.Line, 0, len(columns))
	for _, c := range columns {
		line := report.Line{What: c.what, Format: c.format}
		for _, r := range p.Rows {
			// The floor has the last column, and no figure where a program is needed.
			if figure, found := r.Figures[c.name]; found {
				line.Of = append(line.Of, figure)
			}
		}
		lines = append(lines, line)
	}
	report.Table(w, heads, lines)
}

// all counts the writes, the events and the reads.
func all(r audit.Requests) int { return r.Total + r.Events + r.Reads }

// printKinds prints the requests per volume of each side and of kube-controller-manager.
func (p *Phase) printKinds(w io.Writer) {
	for _, s := range allSides {
		var runs []*Run
		for _, r := range p.Runs {
			if r.Side == s.title {
				runs = append(runs, r)
			}
		}
		if len(runs) == 0 {
			continue
		}
		for _, part := range []struct {
			what string
			of   func(*Run) audit.Requests
		}{
			{"create, " + s.title, func(r *Run) audit.Requests { return r.Provision.Requests }},
			{"create, KCM", func(r *Run) audit.Requests { return r.Provision.Manager }},
			{"delete, " + s.title, func(r *Run) audit.Requests { return r.Delete.Requests }},
			{"delete, KCM", func(r *Run) audit.Requests { return r.Delete.Manager }},
		} {
			_, _ = fmt.Fprintf(w, "\n  requests per %s:", part.what)
			for _, kind := range kinds(runs, part.of) {
				_, _ = fmt.Fprintf(w, "\n    %-44s %6.2f", kind.what, kind.each.Median)
			}
		}
		_, _ = fmt.Fprintln(w)
	}
}

type kind struct {
	what string
	each stats.Spread
}

// kinds are the requests per volume, by verb and resource; a run that has none of
// a kind counts as none.
func kinds(runs []*Run, of func(*Run) audit.Requests) (all []kind) {
	names := map[string]bool{}
	for _, r := range runs {
		for name := range of(r).Kinds {
			names[name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		var values []float64
		for _, r := range runs {
			values = append(values, r.each(of(r).Kinds[name]))
		}
		all = append(all, kind{name, stats.SpreadOf(values)})
	}
	return all
}

func (m *Memory) print(w io.Writer) {
	heads := []report.Head{{}, {What: "runs beside pairs"}}
	anonymous, peak := report.Line{What: "anonymous memory, MiB", Format: "%.1f"}, report.Line{What: "peak of anonymous memory, MiB", Format: "%.1f"}
	for _, s := range m.Sides {
		heads[0].Titles = append(heads[0].Titles, s.Side)
		heads[1].Titles = append(heads[1].Titles, fmt.Sprintf("%d beside %d", s.Runs, m.Pairs))
		anonymous.Of, peak.Of = append(anonymous.Of, s.Anonymous), append(peak.Of, s.Peak)
	}
	report.Table(w, heads, []report.Line{anonymous, peak})
}

// printBars prints the bars and reports whether the results are correct.
func (r *Result) printBars(w io.Writer) bool {
	_, _ = fmt.Fprintf(w, "\nBars, on %d CPUs:\n", r.CPUs)
	var bars []report.Bar
	for _, p := range r.Phases {
		bars = append(bars, p.Bars...)
	}
	if len(bars) == 0 {
		_, _ = fmt.Fprintln(w, "  none could be judged: they need ha-sidecar, and whom it is compared with")
	}
	return report.Bars(w, bars)
}
