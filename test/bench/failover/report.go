package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"
)

const preamble = `Failovers on a real control plane. All times are by the API server's clock, from its audit log:
  signal    the status of the pod that says its volume is inaccessible is stored
  accepted  the first eviction or deletion of the pod is answered with success
  attached  the VolumeAttachment on another node says attached
  asked     a drain begins
The floor is a drain in the same world: the same pods evicted from a cordoned node by an
administrator, so that kube-controller-manager, the scheduler and the nodes have the same to do
with no failure to detect. There the polling of kube-controller-manager's attach-detach
controller takes most of the time. It runs with --kube-api-qps=200 instead of its default of 20.

Where a node is powered off:
  off       just before that, by the clock of this program, which is the same
  signal    the status of the node that says it has stopped responding is stored
  accepted  the taint that keeps pods off the node is answered with success: the first write about it
  writes    the time in the first line that the pod writes elsewhere

Where only the node monitors notice:
  lost      just before the path to the volume is lost, by the same clock
  evicted   the eviction of the pod is answered with success
`

// Result is failover.json.
type Result struct {
	Started time.Time `json:"started"`
	CPUs    int       `json:"cpus"`
	Phases  []*Phase  `json:"phases"`
	// Placements is empty without --placement-runs.
	Placements Placements `json:"placements,omitzero"`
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
	Drains     []Sample `json:"drains"`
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

// row is a line of a phase's table: a time of each failover, or of each move of the floor.
type row struct {
	what  string
	floor bool
	of    func(Sample) time.Duration
}

var volumeRows = []row{
	{what: "signal -> accepted", of: signalToAccepted},
	{what: "  beyond the confirmation", of: beyondConfirmation},
	{what: "signal -> attached elsewhere", of: signalToAttached},
	{what: "  of which accepted -> attached", of: acceptedToAttached},
	{what: "floor: asked -> accepted, drained", floor: true, of: askedToAccepted},
	{what: "floor: accepted -> attached, drained", floor: true, of: acceptedToAttached},
}

func (p *Phase) summarize(rows []row, bars func(failovers, floor []Sample) []Bar) {
	for _, row := range rows {
		samples := p.Failovers
		if row.floor {
			samples = p.Drains
		}
		p.Rows = append(p.Rows, Row{row.what, statsOf(pick(samples, row.of))})
	}
	if len(p.Failovers) == 0 || bars == nil {
		return
	}
	p.Bars = bars(p.Failovers, p.Drains)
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
}

// printBars prints each bar's result.
func (r *Result) printBars(w io.Writer) {
	var bars []Bar
	for _, p := range r.Phases {
		bars = append(bars, p.Bars...)
	}
	bars = append(bars, r.Placements.Bars...)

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
