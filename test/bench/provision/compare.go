package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
)

// comparison rotates which side runs first, because a new control plane is slower.
func comparison(s setting, o options, claims int) plan {
	p := plan{name: s.name, title: s.title, clusterArgs: s.clusterArgs(), latency: o.latency}
	p.measure = func(ctx context.Context, w *testbed, phase *Phase) error {
		for i := range o.runs {
			for _, side := range slices.Concat(o.who[i%len(o.who):], o.who[:i%len(o.who)]) {
				r, err := w.run(ctx, side, s.flagsOf(side), claims)
				if err != nil {
					return fmt.Errorf("run %d of %s: %w", i+1, side.title, err)
				}
				phase.Runs = append(phase.Runs, r)
				progress(os.Stdout, i, side, fmt.Sprintf("%4d claims: %6.1f PVs/s %6.1f bound/s %6.1f deleted/s, %d and %d calls",
					claims, r.Provision.Created.PerSecond, r.Provision.Bound.PerSecond, r.Delete.Gone.PerSecond, r.Creates.Total, r.Deletes.Total))
			}
		}
		return nil
	}
	return p
}

// Row summarizes the runs of one side.
type Row struct {
	Side   string `json:"side"`
	Runs   int    `json:"runs"`
	Claims int    `json:"claims"`
	// Figures are the columns by name.
	Figures map[string]stats.Spread `json:"figures"`
}

// column is a figure of every run.
type column struct {
	// name is the key in provision.json, what the printed label.
	name, what, format string
	of                 func(*Run) float64
	// programs is set for figures that the floor lacks.
	programs bool
}

// The names of the figures that bars are set on.
const (
	createdPerSecond = "volumesPerSecond"
	boundPerSecond   = "boundPerSecond"
	gonePerSecond    = "deletedPerSecond"
	provisionCPU     = "provisionCPUSeconds"
	deleteCPU        = "deleteCPUSeconds"
	createCalls      = "createVolumeCalls"
	deleteCalls      = "deleteVolumeCalls"
	createMost       = "createVolumeCallsMostOfAVolume"
	createLeast      = "createVolumeCallsLeastOfAVolume"
	deleteMost       = "deleteVolumeCallsMostOfAVolume"
	deleteLeast      = "deleteVolumeCallsLeastOfAVolume"
)

var columns = []column{
	{name: createdPerSecond, what: "PVs/s", format: "%.1f", of: func(r *Run) float64 { return r.Provision.Created.PerSecond }},
	{name: boundPerSecond, what: "bound/s", format: "%.1f", of: func(r *Run) float64 { return r.Provision.Bound.PerSecond }},
	{name: gonePerSecond, what: "deleted/s", format: "%.1f", of: func(r *Run) float64 { return r.Delete.Gone.PerSecond }},
	{name: provisionCPU, what: "CPU of all, provision, s", format: "%.1f", of: func(r *Run) float64 { return r.Provision.CPU.Total() }},
	{name: "cpuWithEventsSeconds", what: "  until the last event", format: "%.1f", of: func(r *Run) float64 { return r.Provision.CPUWithEvents.Total() }},
	{name: deleteCPU, what: "CPU of all, delete, s", format: "%.1f", of: func(r *Run) float64 { return r.Delete.CPU.Total() }},
	{name: "madeP50Seconds", what: "PV after, p50, s", format: "%.2f", of: func(r *Run) float64 { return r.Provision.Created.Latency.P50 }},
	{name: "madeP99Seconds", what: "PV after, p99, s", format: "%.2f", of: func(r *Run) float64 { return r.Provision.Created.Latency.P99 }},
	{name: "boundP50Seconds", what: "bound after, p50, s", format: "%.2f", of: func(r *Run) float64 { return r.Provision.Bound.Latency.P50 }},
	{name: "boundP99Seconds", what: "bound after, p99, s", format: "%.2f", of: func(r *Run) float64 { return r.Provision.Bound.Latency.P99 }},
	{name: "goneP50Seconds", what: "gone after, p50, s", format: "%.2f", of: func(r *Run) float64 { return r.Delete.Gone.Latency.P50 }},
	{name: "goneP99Seconds", what: "gone after, p99, s", format: "%.2f", of: func(r *Run) float64 { return r.Delete.Gone.Latency.P99 }},
	{name: "emptiedSeconds", what: "driver empty after, s", format: "%.2f", of: func(r *Run) float64 { return r.Delete.Emptied }, programs: true},
	{name: createCalls, what: "CreateVolume calls", format: "%.0f", of: func(r *Run) float64 { return float64(r.Creates.Total) }, programs: true},
	{name: createLeast, what: "  of a volume, least", format: "%.0f", of: func(r *Run) float64 { return float64(r.Creates.Least) }, programs: true},
	{name: createMost, what: "  of a volume, most", format: "%.0f", of: func(r *Run) float64 { return float64(r.Creates.Most) }, programs: true},
	{name: deleteCalls, what: "DeleteVolume calls", format: "%.0f", of: func(r *Run) float64 { return float64(r.Deletes.Total) }, programs: true},
	{name: deleteLeast, what: "  of a volume, least", format: "%.0f", of: func(r *Run) float64 { return float64(r.Deletes.Least) }, programs: true},
	{name: deleteMost, what: "  of a volume, most", format: "%.0f", of: func(r *Run) float64 { return float64(r.Deletes.Most) }, programs: true},
	{name: "writesPerCreate", what: "writes per create", format: "%.2f", of: func(r *Run) float64 { return r.each(r.Provision.Requests.Total) }},
	{name: "writesPerDelete", what: "writes per delete", format: "%.2f", of: func(r *Run) float64 { return r.each(r.Delete.Requests.Total) }},
	{name: "eventsPerVolume", what: "events per volume", format: "%.2f", of: func(r *Run) float64 { return r.each(r.Provision.Requests.Events + r.Delete.Requests.Events) }},
	{name: "readsPerVolume", what: "reads per volume", format: "%.2f", of: func(r *Run) float64 { return r.each(r.Provision.Requests.Reads + r.Delete.Requests.Reads) }},
	{name: "refusedPerVolume", what: "refused per volume", format: "%.2f", of: func(r *Run) float64 { return r.each(r.Provision.Requests.Refused + r.Delete.Requests.Refused) }},
	{name: "managerPerCreate", what: "KCM requests per create", format: "%.2f", of: func(r *Run) float64 { return r.each(all(r.Provision.Manager)) }},
	{name: "managerPerDelete", what: "KCM requests per delete", format: "%.2f", of: func(r *Run) float64 { return r.each(all(r.Delete.Manager)) }},
	{name: "anonymousMiB", what: "anonymous memory, MiB", format: "%.0f", of: func(r *Run) float64 { return r.Memory.Anonymous }, programs: true},
	{name: "peakMiB", what: "peak of anonymous memory, MiB", format: "%.0f", of: func(r *Run) float64 { return r.Memory.Peak }, programs: true},
	{name: "cpuSeconds", what: "CPU of the side, s", format: "%.2f", of: func(r *Run) float64 { return r.Provision.CPU[r.side.name] + r.Delete.CPU[r.side.name] }, programs: true},
}

func (r *Run) each(n int) float64 { return float64(n) / float64(r.Claims) }

// summarize makes the row of each side.
func (p *Phase) summarize() {
	for _, s := range allSides {
		if row := rowOf(p.Runs, s); row.Runs > 0 {
			p.Rows = append(p.Rows, row)
		}
	}
}

func rowOf(runs []*Run, s side) *Row {
	row := &Row{Side: s.title, Figures: map[string]stats.Spread{}}
	var mine []*Run
	for _, r := range runs {
		if r.Side == s.title {
			mine = append(mine, r)
			row.Claims = r.Claims
		}
	}
	row.Runs = len(mine)
	for _, c := range columns {
		if c.programs && s.key == floor.key {
			continue
		}
		row.Figures[c.name] = stats.SpreadBy(mine, c.of)
	}
	return row
}

// ratio is a bar on a figure of ours, divided by that of another side.
type ratio struct {
	figure, what string
	bar          func(what string, measured, limit float64) report.Bar
	limit        float64
}

var bars = map[string]struct {
	than   side
	ratios []ratio
}{
	"DEFAULT": {floor, []ratio{
		{createdPerSecond, "PVs/s", report.AtLeast, 0.95}, {boundPerSecond, "bound/s", report.AtLeast, 0.95}, {gonePerSecond, "deleted/s", report.AtLeast, 0.95},
	}},
	"TUNED": {theirs, []ratio{
		{createdPerSecond, "PVs/s", report.AtLeast, 1}, {boundPerSecond, "bound/s", report.AtLeast, 1}, {gonePerSecond, "deleted/s", report.AtLeast, 1.3},
		{provisionCPU, "CPU seconds of all to provision", report.AtMost, 1}, {deleteCPU, "CPU seconds of all to delete", report.AtMost, 1},
	}},
}

// checkBars evaluates the bars whose sides have run.
func (p *Phase) checkBars() {
	if p.Capacity != nil {
		p.Bars = append(p.Bars, p.Capacity.bars(p.Name)...)
	}
	want, set := bars[p.Name]
	if !set {
		return
	}
	mine, other := rowOf(p.Runs, ours), rowOf(p.Runs, want.than)
	if mine.Runs == 0 {
		return
	}
	if other.Runs > 0 {
		for _, r := range want.ratios {
			p.Bars = append(p.Bars, r.bar(fmt.Sprintf("%s: %s, times those of %s", p.Name, r.what, want.than.title),
				mine.Figures[r.figure].Median/other.Figures[r.figure].Median, r.limit))
		}
	}
	for _, call := range []struct{ what, total, least, most string }{
		{"CreateVolume", createCalls, createLeast, createMost},
		{"DeleteVolume", deleteCalls, deleteLeast, deleteMost},
	} {
		each := stats.Spread{Median: mine.Figures[call.most].Median, Min: mine.Figures[call.least].Min, Max: mine.Figures[call.most].Max}
		p.Bars = append(p.Bars,
			report.Exactly(fmt.Sprintf("%s: %s calls of each run of %d claims", p.Name, call.what, mine.Claims), mine.Figures[call.total], mine.Claims),
			report.Exactly(fmt.Sprintf("%s: %s calls of each volume", p.Name, call.what), each, 1))
	}
}
