// Command failover measures failovers from failing volumes and powered-off nodes on a real control
// plane, singly and in bursts. The baseline is the same move without a decision.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func main() {
	var o options
	flag.StringVar(&o.out, "out", "bench-out", "directory of the results")
	flag.IntVar(&o.failovers, "failovers", 50, "failovers one at a time; 0 leaves them out")
	flag.IntVar(&o.volumes, "volumes", 100, "volumes that fail at once; 0 leaves them out")
	flag.IntVar(&o.nodeRuns, "node-runs", 0, "nodes that are powered off with one pod, beside as many whose pod a script moves; 0 leaves them out")
	flag.StringVar(&o.nodeVolumes, "node-volumes", "", "volumes on one node that is powered off, as 100,1000; empty leaves them out")
	flag.IntVar(&o.nodePods, "node-pods", 100, "most pods that these volumes are for; a node runs up to 110")
	flag.IntVar(&o.defaultRuns, "default-runs", 0, "nodes that are powered off with the defaults of Kubernetes, in each of four ways; 0 leaves them out")
	flag.IntVar(&o.mixedRuns, "mixed-runs", 0, "times that a node with the leader, two drivers' volumes and a Terminating pod is powered off; 0 leaves them out")
	flag.IntVar(&o.monitoredRuns, "monitored-runs", 0, "paths to volumes that are lost, where only the node monitors notice; 0 leaves them out")
	flag.IntVar(&o.placements.runs, "placement-runs", 0, "power cuts on three nodes for each placement of the replicas and their connections; 0 leaves them out")
	flag.IntVar(&o.placements.parallel, "placement-parallel", 1, "clusters that run these power cuts side by side")
	flag.DurationVar(&o.placements.afterRenewal, "placement-after-renewal", rig.LeasePeriod/2, "time from the renewal of the node's Lease to each of these power cuts")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "benchfailover: %v\n", err)
		os.Exit(2)
	}
}
