// Command scale measures what ha-sidecar costs in a large cluster of hollow nodes, beside the
// sidecars that it replaces, how fast status answers, and what ha-sidecar cluster costs for three drivers. docs/development/benchmarks.md has the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

type options struct {
	out, nodes, before     string
	rest                   time.Duration
	failures, renewals     int
	upstream, restOnly     bool
	clusterUpTo, snapshots int
}

// fewNodes is the size that the time of a decision is compared with.
const fewNodes = 5

func main() {
	var o options
	flag.StringVar(&o.out, "out", "bench-out", "directory of scale.json, the logs and the profiles")
	flag.StringVar(&o.nodes, "nodes", "1000,5000", "sizes of the clusters, with commas; each node has 10 pods with a volume each")
	flag.DurationVar(&o.rest, "rest", 2*time.Minute, "how long the programs are measured at rest; Go collects garbage at least every 2 minutes")
	flag.IntVar(&o.failures, "failures", 3, "nodes that fail in each cluster, one after the other; 0 to 4")
	flag.IntVar(&o.renewals, "renewals", 100, "most renewals of Leases per second; 5,000 kubelets make 500, which overloads an API server on two cores")
	flag.BoolVar(&o.upstream, "upstream", true, "compare with external-provisioner, external-attacher, external-resizer and external-snapshotter")
	flag.StringVar(&o.before, "before", "", "path of another build of ha-sidecar, which is measured at rest beside this one")
	flag.IntVar(&o.snapshots, "snapshots", 2, "how many of a node's 10 volumes have a snapshot")
	flag.BoolVar(&o.restOnly, "rest-only", false, "measure only the sidecars' memory and CPU at rest: no status, no failures, no ha-sidecar cluster")
	flag.IntVar(&o.clusterUpTo, "cluster-up-to", 1000, "most nodes with which ha-sidecar cluster is measured too, in a second cluster with three drivers")
	klog.InitFlags(nil)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	klog.SetLogger(logr.Discard()) // thousands of nodes
	large.UsePlainLists()
	var err error
	if flag.Arg(0) == floorCommand {
		err = watchLeases(ctx, flag.Args()[1:])
	} else {
		err = run(ctx, o)
	}
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "scale: %v\n", err)
		os.Exit(1)
	}
}

func (o options) sizes() (sizes []int, _ error) {
	if o.failures < 0 || o.failures >= fewNodes || o.rest < time.Second || o.renewals < 1 {
		return nil, fmt.Errorf("give --failures from 0 to %d, a --rest of at least 1s, and --renewals above 0", fewNodes-1)
	}
	if o.snapshots < 0 || o.snapshots > large.PodsPerNode {
		return nil, fmt.Errorf("give --snapshots from 0 to %d", large.PodsPerNode)
	}
	if o.failures > 0 {
		sizes = []int{fewNodes}
	}
	for word := range strings.SplitSeq(o.nodes, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n <= fewNodes || n > large.MaxNodes {
			return nil, fmt.Errorf("--nodes holds %q: give numbers from %d to %d", word, fewNodes+1, large.MaxNodes)
		}
		sizes = append(sizes, n)
	}
	return sizes, nil
}

func run(ctx context.Context, o options) error {
	if o.restOnly {
		o.failures, o.clusterUpTo = 0, 0
	}
	sizes, err := o.sizes()
	if err != nil {
		return err
	}
	if o.before != "" {
		if o.before, err = findProgram(o.before); err != nil {
			return fmt.Errorf("reading --before: %w", err)
		}
	}
	var results []*Result
	for _, nodes := range sizes {
		fmt.Printf("\n%d nodes, %d volumes and pods, %d snapshots\n", nodes, nodes*large.PodsPerNode, nodes*o.snapshots)
		r := &Result{Nodes: nodes, Snapshots: nodes * o.snapshots}
		err := o.within(ctx, nodes, large.Drivers[:1], func(c *cluster) error { return r.measure(ctx, c, o) })
		if err == nil && nodes > fewNodes && nodes <= o.clusterUpTo {
			fmt.Printf("  the same with %d drivers\n", len(large.Drivers))
			err = o.within(ctx, nodes, large.Drivers, func(c *cluster) error { return r.measureAllDrivers(ctx, c, o) })
		}
		if err != nil {
			return fmt.Errorf("measuring %d nodes: %w", nodes, err)
		}
		results = append(results, r)
		if err := report.Save(filepath.Join(o.out, "scale.json"), results); err != nil {
			return err
		}
	}
	fmt.Printf("\nBars, on %d CPUs:\n", runtime.NumCPU())
	if !report.Bars(os.Stdout, bars(results)) {
		return errors.New("a result is wrong")
	}
	return nil
}

// within calls measure in a new cluster, whose nodes run with their pods.
func (o options) within(ctx context.Context, nodes int, drivers []string, measure func(*cluster) error) error {
	logs := strconv.Itoa(nodes)
	if len(drivers) > 1 {
		logs += "-cluster"
	}
	return world.Within(filepath.Join(o.out, "scale-logs", logs), func(dir string) error {
		began, renewEvery := time.Now(), time.Duration(max(10, nodes/o.renewals))*time.Second
		c, err := startCluster(ctx, large.Config{Dir: dir, Nodes: nodes, RenewEvery: renewEvery, Drivers: drivers, Snapshots: o.snapshots})
		if err != nil {
			return err
		}
		fmt.Printf("  all nodes run after %.0f s, and renew their Leases every %v\n", time.Since(began).Seconds(), renewEvery)
		return errors.Join(measure(c), c.stop())
	})
}
