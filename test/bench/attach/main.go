// Command attach compares the attach and detach throughput of ha-sidecar and external-attacher
// on a real control plane. They take turns with the same API server, driver and
// ServiceAccount.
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
	flag.StringVar(&o.out, "out", "bench-out", "directory of attach.json and of the logs")
	flag.IntVar(&o.volumes, "volumes", 500, "VolumeAttachments of a run")
	flag.IntVar(&o.runs, "runs", 5, "runs of each side; 0 leaves the comparison out")
	flag.IntVar(&o.peerVolumes, "peer-default-volumes", 60, "VolumeAttachments of a run of external-attacher with its defaults, which is slow")
	flag.IntVar(&o.peerRuns, "peer-default-runs", 5, "runs of external-attacher with its defaults")
	flag.IntVar(&o.managed, "managed-volumes", 100, "pods of a run for which kube-controller-manager makes the VolumeAttachments; 0 leaves that out")
	flag.IntVar(&o.managedRuns, "managed-runs", 5, "runs of each side with pods")
	flag.IntVar(&o.hanging, "hanging", 1000, "detaches that hang while others are attached; 0 leaves them out")
	flag.StringVar(&o.only, "only", "", "measure only DEFAULT, TUNED, BACKLOG or MANAGED")
	flag.Parse()
	world.Main("attach", o.out, o.run)
}

type options struct {
	out                   string
	volumes, runs         int
	peerVolumes, peerRuns int
	managed, managedRuns  int
	hanging               int
	only                  string
}

// plans returns the phases that the options select.
func (o options) plans() []plan {
	var plans []plan
	if o.runs > 0 && (o.only == "" || o.only == shipped.name) {
		plans = append(plans, comparison(shipped, workload{o.runs, o.volumes}, workload{o.peerRuns, o.peerVolumes}, os.Stdout))
	}
	if o.runs > 0 && (o.only == "" || o.only == tuned.name) {
		plans = append(plans, comparison(tuned, workload{o.runs, o.volumes}, workload{o.runs, o.volumes}, os.Stdout))
	}
	if o.runs > 0 && (o.only == "" || o.only == backlogged.name) {
		plans = append(plans, comparison(backlogged, workload{o.runs, o.volumes}, workload{o.runs, o.volumes}, os.Stdout))
	}
	if o.runs > 0 && o.managed > 0 && (o.only == "" || o.only == managed.name) {
		workload := workload{o.managedRuns, o.managed}
		plans = append(plans, comparison(managed, workload, workload, os.Stdout))
	}
	if o.hanging > 0 && o.only == "" {
		plans = append(plans, hanging(o.hanging, os.Stdout))
	}
	return plans
}

func (o options) run(ctx context.Context, out string) error {
	result := &Result{Started: time.Now(), CPUs: runtime.NumCPU()}
	fmt.Print(preamble)
	var err error
	for _, p := range o.plans() {
		phase, failed := p.do(ctx, out, os.Stdout)
		if failed != nil {
			// Keep the results of earlier phases.
			err = fmt.Errorf("measuring %s: %w; the logs are in %s", p.name, failed, filepath.Join(out, "attach-logs", p.name))
			break
		}
		phase.summarize()
		phase.checkBars()
		phase.print(os.Stdout)
		result.Phases = append(result.Phases, phase)
	}
	correct := result.printBars(os.Stdout)
	if err := errors.Join(err, report.Save(filepath.Join(out, "attach.json"), result)); err != nil {
		return err
	}
	if !correct {
		return world.ErrWrongResult
	}
	return nil
}
