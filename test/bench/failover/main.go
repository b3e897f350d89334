// Command failover measures two failovers on virtual nodes: from a lost path that only the node monitor notices, and
// from a powered-off node with many volumes. docs/development/benchmarks.md has the method.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	var o options
	flag.StringVar(&o.out, "out", "bench-out", "directory of the results")
	flag.StringVar(&o.nodeVolumes, "node-volumes", "", "volumes on one node that is powered off, as 100,1000; empty leaves them out")
	flag.IntVar(&o.nodePods, "node-pods", 100, "most pods that these volumes are for; a node runs up to 110")
	flag.BoolVar(&o.unlimited, "unlimited", true, "also move these volumes without kube-controller-manager's limit of requests")
	flag.IntVar(&o.monitoredRuns, "monitored-runs", 0, "paths to volumes that are lost, where only the node monitors notice; 0 leaves them out")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "benchfailover: %v\n", err)
		os.Exit(2)
	}
}
