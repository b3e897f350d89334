package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"
)

// placementBar is how much longer than the control a failover may take with any placement.
const placementBar = 8 * time.Second

// placementOptions are the flags that begin with --placement.
type placementOptions struct {
	runs, parallel int
	afterRenewal   time.Duration
}

// loss is what a replica loses in a power cut.
type loss int

const (
	losesNothing loss = iota
	// losesConnection means that the replica used the API server on the machine that fails.
	losesConnection
	// losesPower means that the replica ran on that machine.
	losesPower
)

// placement is what the machine that loses power takes with it.
type placement struct {
	name, what      string
	leader, standby loss
}

var (
	control    = placement{name: "control", what: "nothing of ours (control)"}
	placements = []placement{
		control,
		{name: "leader", what: "the leader", leader: losesPower},
		{name: "leader-connection", what: "the leader's connection", leader: losesConnection},
		{name: "standby", what: "the standby", standby: losesPower},
		{name: "leader-and-standby-connection", what: "the leader and the standby's connection", leader: losesPower, standby: losesConnection},
	}

	// detections are the values of failover.nodeFailure. notready is the default.
	detections = []string{"lease", "notready"}
)

// Placements are the power cuts of --placement-runs, and how they compare with the control.
type Placements struct {
	Cuts []PowerCut `json:"cuts"`
	Bars []Bar      `json:"bars"`
}

// measurePlacements cuts the power with each placement and each detection. If some cuts fail, it returns the others too.
func measurePlacements(ctx context.Context, out string, o placementOptions) (Placements, error) {
	fmt.Printf("\nOne of three nodes loses power %v after it has renewed its Lease. All timers have their defaults.\n", o.afterRenewal)

	var cuts []PowerCut
	var names []string
	for run := range o.runs {
		for _, p := range placements {
			for _, detection := range detections {
				cuts = append(cuts, PowerCut{placement: p, Placement: p.name, Detection: detection, AfterRenewal: o.afterRenewal})
				names = append(names, fmt.Sprintf("%s-%s-%d", detection, p.name, run+1))
			}
		}
	}

	err := all(max(1, o.parallel), names, func(i int, name string) error {
		cut := &cuts[i]
		if err := cut.run(ctx, filepath.Join(out, name+"-logs")); err != nil {
			fmt.Printf("  %s: failed\n", name)
			return fmt.Errorf("measuring %s: %w", name, err)
		}

		fmt.Printf("  %s: %.1f s, at a load of %s; %d replicas exited by themselves\n", name, cut.Took.Seconds(), cut.Load, cut.Exits)
		return nil
	})

	measured := Placements{Cuts: slices.DeleteFunc(cuts, func(c PowerCut) bool { return c.Took == 0 })}
	if err == nil {
		measured.Bars = measured.compare()
	}
	return measured, err
}

// stats summarizes the times of one detection and placement.
func (m Placements) stats(detection string, p placement) Stats {
	var times []time.Duration
	for _, cut := range m.Cuts {
		if cut.Detection == detection && cut.placement == p {
			times = append(times, cut.Took)
		}
	}
	return statsOf(times)
}

// compare returns a bar for each detection, which compares its slowest placement with its control.
func (m Placements) compare() (bars []Bar) {
	for _, detection := range detections {
		var slowest float64
		for _, p := range placements {
			slowest = max(slowest, m.stats(detection, p).P50)
		}

		extra := slowest - m.stats(detection, control).P50
		bars = append(bars, Bar{
			What:  fmt.Sprintf("nodeFailure=%s: p50 of each placement is at most %v above the control's", detection, placementBar),
			Limit: placementBar.Seconds(), Seconds: extra, Met: extra <= placementBar.Seconds(),
		})
	}
	return bars
}

// print prints a table for each detection. It leaves out the placements that it cannot compare with a control.
func (m Placements) print(w io.Writer) {
	for _, detection := range detections {
		_, _ = fmt.Fprintf(w, "\nOff -> writes elsewhere, with nodeFailure=%s\n", detection)
		_, _ = fmt.Fprintf(w, "  %-40s %3s %8s %8s %14s\n", "the node takes with it", "n", "p50", "max", "p50 - control")

		base := m.stats(detection, control)
		for _, p := range placements {
			if s := m.stats(detection, p); s.N > 0 && base.N > 0 {
				_, _ = fmt.Fprintf(w, "  %-40s %3d %6.1f s %6.1f s %+12.1f s\n", p.what, s.N, s.P50, s.Max, s.P50-base.P50)
			}
		}
	}
}
