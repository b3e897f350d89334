package main

import (
	"fmt"
	"io"

	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
)

// Result is what was measured in one phase.
type Result struct {
	Phase string `json:"phase"`
	Nodes int    `json:"nodes"`
	// Seed is set for the stalls.
	Seed uint64 `json:"seed,omitempty"`
	// Load is the machine's load average over the phase's last minute.
	Load string `json:"load"`
	Figures
}

// Figures are those of the two replicas. The counts are sums over both.
type Figures struct {
	LeasesLost int `json:"leasesLost"`
	// Connections counts those that were opened to the API server.
	Connections int `json:"connections"`
	// FullLists counts the lists of all nodes, pods, claims, PersistentVolumes or VolumeAttachments.
	FullLists int `json:"fullLists"`
	// Throttled counts the periods of 100 ms in which a replica has reached its CPU limit.
	Throttled int `json:"throttledPeriods"`
	// Leading is the time from the start until one replica leads, and Ready the time until both are ready.
	Leading float64 `json:"leadingAfterSeconds"`
	Ready   float64 `json:"readyAfterSeconds"`
	// LeaderCPU and StandbyCPU are measured after all replicas are ready. They are nil if a replica exited meanwhile.
	LeaderCPU  *float64 `json:"leaderPercentOfACore"`
	StandbyCPU *float64 `json:"standbyPercentOfACore"`
	// Failover is the time from the power-off after the stalls until the pod writes on another node.
	Failover float64 `json:"failoverSeconds,omitempty"`
}

// add adds the counts of a replica that has ended.
func (f *Figures) add(r *replica, auditLog string) error {
	f.LeasesLost += r.leasesLost
	f.Connections += r.link.Accepted()

	lists, err := countFullLists(auditLog, r.name)
	if err != nil {
		return err
	}
	f.FullLists += lists

	if r.quota == nil {
		return nil
	}
	periods, err := r.quota.throttledPeriods()
	f.Throttled += periods
	return err
}

func printTable(w io.Writer, results []Result) {
	const row = "%-18s %11v %11v %10v %9v %9s %8s %10s %11s %5s\n"
	_, _ = fmt.Fprintf(w, "\n"+row,
		"phase", "leases lost", "connections", "full lists", "throttled", "leads, s", "ready, s", "leader CPU", "standby CPU", "load")

	for _, r := range results {
		_, _ = fmt.Fprintf(w, row, r.Phase, r.LeasesLost, r.Connections, r.FullLists, r.Throttled,
			fmt.Sprintf("%.1f", r.Leading), fmt.Sprintf("%.1f", r.Ready), formatPercent(r.LeaderCPU), formatPercent(r.StandbyCPU), r.Load)
	}

	for _, r := range results {
		if r.Phase == stallsPhase {
			_, _ = fmt.Fprintf(w, "\nThe stalls of --seed=%d fenced no node. After the power-off, the pod wrote elsewhere in %.1f s.\n", r.Seed, r.Failover)
		}
	}
}

func formatPercent(percent *float64) string {
	if percent == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f%%", *percent)
}

// bars require that no replica has lost its Lease. In the stalls that is only an aim: whether a long stall
// outlasts the renew deadline depends on when each leader last renewed.
func bars(results []Result) (bars []report.Bar) {
	for _, r := range results {
		bar := report.AtMost(r.Phase+": leases lost", float64(r.LeasesLost), 0)
		if r.Phase != stallsPhase {
			bar = bar.Require()
		}
		bars = append(bars, bar)
	}
	return bars
}
