package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/usage"
)

const (
	// phaseBound limits a phase, apart from the time that its options ask for.
	phaseBound = 10 * time.Minute
	// askEvery is how often a starting replica is asked. The answers count against its CPU limit.
	askEvery = 500 * time.Millisecond
)

// trial is one run of a phase.
type trial struct {
	bed   *testbed
	phase phase
	// replicas are the leader and the standby, in any order.
	replicas []*replica
	figures  Figures
}

// runPhase starts two replicas at the same moment, and ends them when the phase is over.
func (b *testbed) runPhase(ctx context.Context, p phase) (_ Result, err error) {
	fmt.Printf("  %s\n", p.name)
	bound := phaseBound + b.options.rest + time.Duration(2*b.options.stalls)*(longestStall+longestGap)
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("it took longer than %v", bound))
	defer cancel()

	t := &trial{bed: b, phase: p}
	defer func() {
		for _, r := range t.replicas {
			err = errors.Join(err, r.close())
		}
	}()
	if err := t.prepare(ctx); err != nil {
		return Result{}, err
	}

	if err := t.run(ctx); err != nil {
		return Result{}, err
	}

	// The stalls have checked this before they powered a node off.
	if p.name != stallsPhase {
		if err := b.checkUntouched(ctx); err != nil {
			return Result{}, err
		}
	}
	return t.result()
}

// prepare creates the replicas, and deletes the Leases of the phase before.
func (t *trial) prepare(ctx context.Context) error {
	if err := world.DeleteLeases(ctx, t.bed.cluster.Client(), namespace); err != nil {
		return err
	}

	for i := range 2 {
		r := &replica{name: fmt.Sprintf("replica-%s-%d", t.phase.name, i+1)}
		t.replicas = append(t.replicas, r)
		if err := r.prepare(ctx, t.bed, t.phase); err != nil {
			return fmt.Errorf("preparing %s: %w", r.name, err)
		}
	}
	return nil
}

// run runs the replicas until the phase is over, or one of them fails.
func (t *trial) run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	began := time.Now()
	for _, r := range t.replicas {
		running.Go(func() { stop(r.run(ctx)) })
	}

	if err := t.awaitStart(ctx, began); err != nil {
		return err
	}
	return t.phase.during(t, ctx)
}

// awaitStart records when a replica first leads, and when both are ready.
func (t *trial) awaitStart(ctx context.Context, began time.Time) error {
	f := &t.figures
	err := wait.PollUntilContextCancel(ctx, askEvery, false, func(ctx context.Context) (bool, error) {
		if f.Leading == 0 && t.leader(ctx) != nil {
			f.Leading = time.Since(began).Seconds()
		}

		isUnready := func(r *replica) bool { return !r.isReady(ctx) }
		if f.Ready == 0 && !slices.ContainsFunc(t.replicas, isUnready) {
			f.Ready = time.Since(began).Seconds()
		}
		return f.Leading > 0 && f.Ready > 0, nil
	})
	if err != nil {
		return fmt.Errorf("waiting until a replica leads and both are ready: %w", context.Cause(ctx))
	}
	return nil
}

// leader returns the replica that leads, or nil.
func (t *trial) leader(ctx context.Context) *replica {
	for _, r := range t.replicas {
		if r.leads(ctx) {
			return r
		}
	}
	return nil
}

// measureCPU records the share of a core that the leader and the standby each use while do runs. It records nothing
// if a replica has exited meanwhile, because their roles have changed then.
func (t *trial) measureCPU(ctx context.Context, do func() error) error {
	began := time.Now()
	before := t.readCPU()
	if err := do(); err != nil {
		return err
	}
	after := t.readCPU()
	seconds := time.Since(began).Seconds()

	leader := t.leader(ctx)
	hasExited := func(r *replica) bool { return after[r].pid == 0 || after[r].pid != before[r].pid }
	if leader == nil || slices.ContainsFunc(t.replicas, hasExited) {
		return nil
	}

	for _, r := range t.replicas {
		percent := 100 * (after[r].seconds - before[r].seconds) / seconds
		if r == leader {
			t.figures.LeaderCPU = &percent
		} else {
			t.figures.StandbyCPU = &percent
		}
	}
	return nil
}

// cpuReading is how much CPU a process has used since its start.
type cpuReading struct {
	pid     int
	seconds float64
}

// readCPU returns a reading for each replica that has a running process.
func (t *trial) readCPU() map[*replica]cpuReading {
	readings := map[*replica]cpuReading{}
	for _, r := range t.replicas {
		pid := r.pid()
		if seconds, err := usage.ReadSeconds(pid); err == nil {
			readings[r] = cpuReading{pid: pid, seconds: seconds}
		}
	}
	return readings
}

// result adds up the counters of the replicas, which must have ended.
func (t *trial) result() (Result, error) {
	result := Result{Phase: t.phase.name, Nodes: t.bed.nodes, Load: usage.Load(), Figures: t.figures}
	if t.phase.name == stallsPhase {
		result.Seed = t.bed.options.seed
	}

	for _, r := range t.replicas {
		if err := result.add(r, filepath.Join(t.bed.dir, "audit.log")); err != nil {
			return Result{}, fmt.Errorf("counting for %s: %w", r.name, err)
		}
	}
	return result, nil
}
