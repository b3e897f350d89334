// Command ordinary measures what ha-sidecar costs on a day on which no node fails: far from the API server, with a
// small CPU limit, in a large cluster, and while the API server stalls. A leader and a standby run with the default
// timers.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

type options struct {
	out, phases   string
	nodes, stalls int
	seed          uint64
	rest          time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.out, "out", "bench-out", "directory of ordinary.json and the logs")
	flag.StringVar(&o.phases, "phases", phaseNames(), "phases to run, with commas")
	flag.IntVar(&o.nodes, "nodes", 1000, "nodes of the large cluster; each has 10 pods with a volume each")
	flag.IntVar(&o.stalls, "stalls", 6, "stalls of the API server; the replicas' links stall as often")
	flag.Uint64Var(&o.seed, "seed", 0, "seed of the stalls' order and lengths; 0 draws one")
	flag.DurationVar(&o.rest, "rest", time.Minute, "how long the CPU is measured at rest; Go collects garbage at least every 2 minutes")
	flag.Parse()

	if o.seed == 0 {
		o.seed = 1 + rand.Uint64N(1_000_000)
	}
	klog.SetLogger(logr.Discard()) // The hollow nodes run in this process.
	large.UsePlainLists()

	world.Main("benchordinary", o.out, func(ctx context.Context, out string) error {
		o.out = out
		return run(ctx, o)
	})
}

func (o options) validate() error {
	if o.nodes < 1 || o.nodes > large.MaxNodes {
		return fmt.Errorf("give --nodes from 1 to %d", large.MaxNodes)
	}
	if o.stalls < 1 || o.rest < time.Second {
		return errors.New("give --stalls above 0, and a --rest of at least 1s")
	}
	return nil
}

// run runs the chosen phases. If one fails, it still reports those before it.
func run(ctx context.Context, o options) error {
	if err := o.validate(); err != nil {
		return err
	}
	chosen, err := choosePhases(o.phases)
	if err != nil {
		return err
	}

	results, err := runPhases(ctx, o, chosen)
	printTable(os.Stdout, results)
	err = errors.Join(err, report.Save(filepath.Join(o.out, "ordinary.json"), results))
	if err != nil {
		return err
	}

	fmt.Println("\nBars:")
	if !report.Bars(os.Stdout, bars(results)) {
		return world.ErrWrongResult
	}
	return nil
}

// runPhases starts the small and then the large cluster, if a phase needs it.
func runPhases(ctx context.Context, o options, chosen []phase) (results []Result, _ error) {
	for _, isLarge := range []bool{false, true} {
		phases := slices.DeleteFunc(slices.Clone(chosen), func(p phase) bool { return p.large != isLarge })
		if len(phases) == 0 {
			continue
		}

		within := withinSmallCluster
		if isLarge {
			within = withinLargeCluster
		}
		err := within(ctx, o, func(bed *testbed) error {
			for _, p := range phases {
				result, err := bed.runPhase(ctx, p)
				if err != nil {
					return fmt.Errorf("in the phase %s: %w", p.name, err)
				}
				results = append(results, result)
			}
			return nil
		})
		if err != nil {
			return results, err
		}
	}
	return results, nil
}
