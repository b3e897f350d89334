// Command provision compares the provisioning and deletion throughput of ha-sidecar and
// external-provisioner with the limit set by kube-controller-manager. They take turns on a
// real control plane with the same driver.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

func main() {
	var o options
	flag.StringVar(&o.out, "out", "bench-out", "directory of provision.json and of the logs")
	flag.StringVar(&o.only, "only", "", "measure only these settings, of "+names(settings)+", with commas")
	flag.StringVar(&o.sides, "sides", names(allSides), "comma-separated sides to measure; the bars need all")
	flag.IntVar(&o.runs, "runs", 3, "runs of each side in each setting")
	flag.IntVar(&o.claims, "claims", 500, "claims of a run in TUNED")
	flag.IntVar(&o.shipped, "default-claims", 100, "claims of a run in DEFAULT, where kube-controller-manager is slow")
	flag.IntVar(&o.memory, "memory", 10000, "bound claims, each with its PersistentVolume, in MEMORY")
	flag.DurationVar(&o.latency, "latency", 0, "how long the driver takes for a CreateVolume or a DeleteVolume")
	flag.IntVar(&o.segments, "segments", 500, "nodes, one per topology segment, in CAPACITY")
	flag.DurationVar(&o.capacity, "capacity-time", 90*time.Second, "duration of each run in CAPACITY")
	flag.Parse()
	world.Main("provision", o.out, o.run)
}

type options struct {
	out, only, sides string
	// runs of each side; claims of a run in TUNED, shipped in DEFAULT; pairs of a
	// volume and a claim in MEMORY; segments in CAPACITY.
	runs, claims, shipped, memory, segments int
	latency                                 time.Duration
	// capacity is the duration of a run in CAPACITY.
	capacity time.Duration

	// who are the sides.
	who []side
}

// check validates and completes the options.
func (o *options) check() (plans []plan, err error) {
	for flag, n := range map[string]int{"runs": o.runs, "claims": o.claims, "default-claims": o.shipped, "memory": o.memory, "segments": o.segments} {
		if n < 1 {
			return nil, fmt.Errorf("--%s is %d: give 1 or more", flag, n)
		}
	}
	if o.latency < 0 {
		return nil, fmt.Errorf("--latency is %v: give 0 or more", o.latency)
	}
	if o.capacity < sampleInterval {
		return nil, fmt.Errorf("--capacity-time is %v: give %v or more", o.capacity, sampleInterval)
	}
	if o.who, err = chosen("sides", o.sides, allSides); err != nil {
		return nil, err
	}
	some, err := chosen("only", o.only, settings)
	if err != nil {
		return nil, err
	}
	for _, s := range some {
		plans = append(plans, s.plan(s, *o))
	}
	return plans, nil
}

func (o *options) run(ctx context.Context, out string) error {
	plans, err := o.check()
	if err != nil {
		return err
	}
	result := &Result{Started: time.Now(), CPUs: runtime.NumCPU(), Latency: o.latency.Seconds()}
	fmt.Print(preamble)
	for _, p := range plans {
		phase, failed := p.do(ctx, out, os.Stdout)
		if failed != nil {
			// Keep the results of earlier phases.
			err = fmt.Errorf("measuring %s: %w; the logs are in %s", p.name, failed, logsOf(out, p.name))
			break
		}
		phase.summarize()
		phase.checkBars()
		phase.print(os.Stdout)
		result.Phases = append(result.Phases, phase)
	}
	correct := result.printBars(os.Stdout)
	if err := errors.Join(err, report.Save(filepath.Join(out, "provision.json"), result)); err != nil {
		return err
	}
	if !correct {
		return world.ErrWrongResult
	}
	return nil
}

func logsOf(out, name string) string { return filepath.Join(out, "provision-logs", name) }
