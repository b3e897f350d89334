// Command resize compares what expansions and snapshots cost with ha-sidecar, and with external-resizer and
// external-snapshotter. They take turns on a real control plane. docs/development/benchmarks.md has the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

type options struct {
	runs, volumes, workers, detaches int
	timeout                          time.Duration
}

func main() {
	var o options
	out := flag.String("out", "bench-out", "directory of resize.json and of the logs")
	flag.IntVar(&o.runs, "runs", 3, "runs of each side")
	flag.IntVar(&o.volumes, "volumes", 200, "volumes, which each run expands and snapshots at once")
	flag.IntVar(&o.workers, "workers", 10, "workers of each resizer and snapshotter, and of snapshot-controller")
	flag.IntVar(&o.detaches, "detaches", 8, fmt.Sprintf("volumes that wait for an offline expansion; one is detached every %v", detachEvery))
	flag.DurationVar(&o.timeout, "timeout", 30*time.Minute, "limit of the whole benchmark")
	flag.Parse()
	world.Main("resize", *out, o.run)
}

func (o options) run(ctx context.Context, out string) error {
	if min(o.runs, o.workers, o.detaches) < 1 || o.volumes < o.detaches {
		return errors.New("give --runs, --workers and --detaches of 1 or more, and at least as many --volumes as --detaches")
	}
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	result, logs := &Result{CPUs: runtime.NumCPU(), Volumes: o.volumes, Workers: o.workers}, filepath.Join(out, "resize-logs")
	if err := world.Within(logs, func(dir string) error {
		w := &testbed{options: o, dir: dir, abort: abort}
		if err := errors.Join(w.measure(ctx, result), w.stop()); err != nil {
			return err
		}
		requests, err := audit.ReadFile(w.path(auditLog), anyProgram)
		result.Ours.count(requests)
		result.Theirs.count(requests)
		return err
	}); err != nil {
		return fmt.Errorf("%w; the logs are in %s", err, logs)
	}
	result.print(os.Stdout)
	result.Bars = result.bars()
	fmt.Printf("\nBars, on %d CPUs:\n", result.CPUs)
	correct := report.Bars(os.Stdout, result.Bars)
	if err := report.Save(filepath.Join(out, "resize.json"), result); err != nil || correct {
		return err
	}
	return world.ErrWrongResult
}

// measure alternates which side runs first, because a new control plane is slower.
func (w *testbed) measure(ctx context.Context, result *Result) error {
	if err := w.start(ctx); err != nil {
		return err
	}
	sides := []*Side{&result.Ours, &result.Theirs}
	result.Ours.programs, result.Theirs.programs = ours(w.workers), theirs(w.workers)
	for range w.runs {
		for _, s := range sides {
			if err := w.with(ctx, onlineSocket, s.programs, func() error { return w.measureRun(ctx, s) }); err != nil {
				return fmt.Errorf("run %d of %s: %w", len(s.Runs)+1, s.title(), err)
			}
		}
		slices.Reverse(sides)
	}
	for _, s := range sides {
		programs := s.programs
		if s == &result.Theirs {
			// external-attacher runs only here, although ha-sidecar's cost includes its attacher.
			programs = append(theirs(w.workers), attacher)
		}
		if err := w.with(ctx, offlineSocket, programs, func() error { return w.measureOffline(ctx, s) }); err != nil {
			return fmt.Errorf("offline expansions of %s: %w", s.title(), err)
		}
	}
	return nil
}
