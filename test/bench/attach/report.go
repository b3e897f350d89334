package main

import (
	"fmt"
	"io"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
)

const preamble = `Attach and detach on a real control plane. ha-sidecar and external-attacher take turns with the same
API server, the same zero-latency driver and the chart's ServiceAccount. The benchmark creates and
deletes VolumeAttachments for new PersistentVolumes, with the attach-detach controller disabled.
In MANAGED, which has no bar, that controller creates and deletes them for pods.
ha-sidecar runs with the chart's flags and leases. It is measured after --hold-off, during which it
reads the Node before each publish. external-attacher runs without leader election, its default.
  attaches/s   volumes divided by the time from the first create to the last "attached" watch event
  detaches/s   the same, from the first delete until the last VolumeAttachment is gone
  p50, p99     time from a create to "attached"; all attaches are requested at once
  publish, unpublish   driver calls, from csi_sidecar_operations_seconds
  writes       API writes per volume, from the audit log, excluding leases and events
Figures are medians over the runs, with minimum and maximum. At the end of TUNED the benchmark issues
the writes itself, without a driver or a watch: an upper bound for any attacher with the same writes.
`

// Result is attach.json.
type Result struct {
	Started time.Time `json:"started"`
	CPUs    int       `json:"cpus"`
	Phases  []*Phase  `json:"phases"`
}

func (p *Phase) print(w io.Writer) {
	_, _ = fmt.Fprintf(w, "  load of the machine: %s before, %s after\n", p.LoadBefore, p.LoadAfter)
	if len(p.Rows) == 0 {
		return
	}
	heads := []report.Head{{}, {What: "runs x volumes"}}
	for _, r := range p.Rows {
		heads[0].Titles = append(heads[0].Titles, r.Side)
		heads[1].Titles = append(heads[1].Titles, fmt.Sprintf("%d x %d", r.Runs, r.Volumes))
	}
	var lines []report.Line
	for _, line := range []struct {
		what, format string
		of           func(*Row) stats.Spread
	}{
		{"attaches/s", "%.1f", func(r *Row) stats.Spread { return r.Attach }},
		{"detaches/s", "%.1f", func(r *Row) stats.Spread { return r.Detach }},
		{"attached after, p50, s", "%.2f", func(r *Row) stats.Spread { return r.AttachP50 }},
		{"attached after, p99, s", "%.2f", func(r *Row) stats.Spread { return r.AttachP99 }},
		{"gone after, p50, s", "%.2f", func(r *Row) stats.Spread { return r.DetachP50 }},
		{"gone after, p99, s", "%.2f", func(r *Row) stats.Spread { return r.DetachP99 }},
		{"publish calls", "%.0f", func(r *Row) stats.Spread { return r.Publish }},
		{"unpublish calls", "%.0f", func(r *Row) stats.Spread { return r.Unpublish }},
		{"writes per attach", "%.2f", func(r *Row) stats.Spread { return r.AttachWrite }},
		{"writes per detach", "%.2f", func(r *Row) stats.Spread { return r.DetachWrite }},
		{"events per volume", "%.2f", func(r *Row) stats.Spread { return r.Events }},
		{"reads per volume", "%.2f", func(r *Row) stats.Spread { return r.Reads }},
		{"anonymous memory, MiB", "%.0f", func(r *Row) stats.Spread { return r.Anonymous }},
	} {
		l := report.Line{What: line.what, Format: line.format}
		for _, r := range p.Rows {
			l.Of = append(l.Of, line.of(r))
		}
		lines = append(lines, l)
	}
	report.Table(w, heads, lines)
	if f := p.Floor; f != nil {
		_, _ = fmt.Fprintf(w, "\n  The writes alone, made by the bench: %.1f attaches/s (%.1f - %.1f), %.1f detaches/s (%.1f - %.1f)\n",
			f.Attach.Median, f.Attach.Min, f.Attach.Max, f.Detach.Median, f.Detach.Min, f.Detach.Max)
	}
}

// printBars prints the bars and reports whether the results are correct.
func (r *Result) printBars(w io.Writer) bool {
	_, _ = fmt.Fprintf(w, "\nBars, on %d CPUs:\n", r.CPUs)
	var bars []report.Bar
	for _, p := range r.Phases {
		bars = append(bars, p.Bars...)
	}
	return report.Bars(w, bars)
}
