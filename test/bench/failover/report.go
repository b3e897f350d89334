package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"
)

const preamble = `Failovers on a real control plane. The times of requests are from the API server's audit log.

Where only the node monitors notice:
  lost      just before the path to the volume is lost
  evicted   the eviction of the pod is answered with success
  writes    the time in the first line that the pod writes elsewhere

Where a node is powered off:
  signal    the status of the node that says it has stopped responding is stored
  accepted  the taint that keeps pods off the node is answered with success: the first write about it
  attached  the VolumeAttachment on another node says attached
`

// Result is failover.json.
type Result struct {
	Started time.Time `json:"started"`
	CPUs    int       `json:"cpus"`
	Phases  []*Phase  `json:"phases"`
}

// Phase is what was measured in one world.
type Phase struct {
	Name     string `json:"name"`
	Title    string `json:"title"`
	Settings string `json:"settings"`
	// LoadBefore and LoadAfter are the machine's load averages over a minute.
	LoadBefore string   `json:"loadBefore"`
	LoadAfter  string   `json:"loadAfter"`
	Rows       []Row    `json:"rows"`
	Bars       []Bar    `json:"bars"`
	Failovers  []Sample `json:"failovers"`
	Scripted   []Sample `json:"scripted"`
	// Requests and ScriptRequests are empty where no script is compared.
	Requests       Requests `json:"requests,omitempty"`
	ScriptRequests Requests `json:"scriptRequests,omitempty"`
}

// Row is a line of the table.
type Row struct {
	What string `json:"what"`
	Stats
}

// Bar is a limit and what was measured against it.
type Bar struct {
	What    string  `json:"what"`
	Limit   float64 `json:"limitSeconds"`
	Seconds float64 `json:"seconds"`
	Met     bool    `json:"met"`
}

// row is a line of a phase's table: a time of each failover, or of each of the script's moves.
type row struct {
	what     string
	scripted bool
	of       func(Sample) time.Duration
}

func (p *Phase) summarize(rows []row, bars func(failovers []Sample) []Bar) {
	for _, row := range rows {
		samples := p.Failovers
		if row.scripted {
			samples = p.Scripted
		}
		p.Rows = append(p.Rows, Row{row.what, statsOf(pick(samples, row.of))})
	}
	if len(p.Failovers) == 0 || bars == nil {
		return
	}
	p.Bars = bars(p.Failovers)
	for i := range p.Bars {
		p.Bars[i].Met = p.Bars[i].Seconds <= p.Bars[i].Limit
	}
}

func (p *Phase) print(w io.Writer) {
	_, _ = fmt.Fprintf(w, "  set: %s\n  load of the machine: %s before, %s after\n\n", p.Settings, p.LoadBefore, p.LoadAfter)
	_, _ = fmt.Fprintf(w, "  %-38s %5s %9s %9s %9s\n", "", "n", "p50", "p99", "max")
	for _, r := range p.Rows {
		_, _ = fmt.Fprintf(w, "  %-38s %5d %7.3f s %7.3f s %7.3f s\n", r.What, r.N, r.P50, r.P99, r.Max)
	}
	if len(p.Scripted) > 0 {
		ours := statsOf(pick(p.Failovers, acceptedToAttached))
		script := statsOf(pick(p.Scripted, acceptedToAttached))
		_, _ = fmt.Fprintf(w, "\n  the last attach, times the script's: %.2f\n", ours.Max/script.Max)
		printRequests(w, p.Requests, p.ScriptRequests)
	}
}

// printBars prints each bar's result.
func (r *Result) printBars(w io.Writer) {
	var bars []Bar
	for _, p := range r.Phases {
		bars = append(bars, p.Bars...)
	}
	if len(bars) == 0 {
		return
	}

	_, _ = fmt.Fprintf(w, "\nBars, on %d CPUs:\n", r.CPUs)
	for _, b := range bars {
		verdict := "met"
		if !b.Met {
			verdict = "NOT MET"
		}
		_, _ = fmt.Fprintf(w, "  %-8s%s: %.3f s\n", verdict, b.What, b.Seconds)
	}
}

func (r *Result) save(path string) error {
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(content, '\n'), 0o600)
}
