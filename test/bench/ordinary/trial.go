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
	// pairs are in the order of testbed.programs.
	pairs []*pair
}

// pair is the leader and the standby of one program, and what is measured of them.
type pair struct {
	program  program
	replicas []*replica
	figures  Figures
}

// runPhase starts two replicas of each program at the same moment, and ends them when the phase is over.
func (b *testbed) runPhase(ctx context.Context, p phase) (_ Result, err error) {
	fmt.Printf("  %s\n", p.name)
	bound := phaseBound + b.options.rest + time.Duration(2*b.options.stalls)*(longestStall+longestGap)
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("it took longer than %v", bound))
	defer cancel()

	t := &trial{bed: b, phase: p}
	defer func() {
		for _, r := range t.replicas() {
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
	for _, program := range t.bed.programs {
		if err := world.DeleteLeases(ctx, t.bed.cluster.Client(), program.name); err != nil {
			return err
		}

		p := &pair{program: program, figures: Figures{Program: program.name}}
		t.pairs = append(t.pairs, p)
		for i := range 2 {
			r := &replica{name: fmt.Sprintf("%s-%s-%d", program.name, t.phase.name, i+1)}
			p.replicas = append(p.replicas, r)
			if err := r.prepare(ctx, t.bed, program, t.phase); err != nil {
				return fmt.Errorf("preparing %s: %w", r.name, err)
			}
		}
	}
	return nil
}

func (t *trial) replicas() (all []*replica) {
	for _, p := range t.pairs {
		all = append(all, p.replicas...)
	}
	return all
}

// run runs the replicas until the phase is over, or one of them fails.
func (t *trial) run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	began := time.Now()
	for _, r := range t.replicas() {
		running.Go(func() { stop(r.run(ctx)) })
	}

	if err := world.Each(len(t.pairs), func(i int) error { return t.pairs[i].awaitStart(ctx, began) }); err != nil {
		return err
	}
	return t.phase.during(t, ctx)
}

// awaitStart records when the pair first has a leader, and when both of its replicas are ready.
func (p *pair) awaitStart(ctx context.Context, began time.Time) error {
	f := &p.figures
	err := wait.PollUntilContextCancel(ctx, askEvery, false, func(ctx context.Context) (bool, error) {
		if f.Leading == 0 && p.leader(ctx) != nil {
			f.Leading = time.Since(began).Seconds()
		}

		isUnready := func(r *replica) bool { return !r.isReady(ctx) }
		if f.Ready == 0 && !slices.ContainsFunc(p.replicas, isUnready) {
			f.Ready = time.Since(began).Seconds()
		}
		return f.Leading > 0 && f.Ready > 0, nil
	})
	if err != nil {
		return fmt.Errorf("waiting until %s leads and is ready: %w", p.program.name, context.Cause(ctx))
	}
	return nil
}

// leader returns the replica that leads, or nil.
func (p *pair) leader(ctx context.Context) *replica {
	for _, r := range p.replicas {
		if r.leads(ctx) {
			return r
		}
	}
	return nil
}

// measureCPU records the share of a core that each leader and each standby uses while do runs. It leaves out a pair
// in which a replica has exited meanwhile, because the roles have changed there.
func (t *trial) measureCPU(ctx context.Context, do func() error) error {
	began := time.Now()
	before := t.readCPU()
	if err := do(); err != nil {
		return err
	}
	after := t.readCPU()
	seconds := time.Since(began).Seconds()

	for _, p := range t.pairs {
		leader := p.leader(ctx)
		hasExited := func(r *replica) bool { return after[r].pid == 0 || after[r].pid != before[r].pid }
		if leader == nil || slices.ContainsFunc(p.replicas, hasExited) {
			continue
		}

		for _, r := range p.replicas {
			percent := 100 * (after[r].seconds - before[r].seconds) / seconds
			if r == leader {
				p.figures.LeaderCPU = &percent
			} else {
				p.figures.StandbyCPU = &percent
			}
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
	for _, r := range t.replicas() {
		pid := r.pid()
		if seconds, err := usage.ReadSeconds(pid); err == nil {
			readings[r] = cpuReading{pid: pid, seconds: seconds}
		}
	}
	return readings
}

// result adds up the counters of the replicas, which must have ended.
func (t *trial) result() (Result, error) {
	result := Result{Phase: t.phase.name, Nodes: t.bed.nodes, Load: usage.Load()}
	if t.phase.name == stallsPhase {
		result.Seed = t.bed.options.seed
	}

	for _, p := range t.pairs {
		for _, r := range p.replicas {
			if err := p.figures.add(r, filepath.Join(t.bed.dir, "audit.log")); err != nil {
				return Result{}, fmt.Errorf("counting for %s: %w", r.name, err)
			}
		}
	}

	result.Current = t.pairs[0].figures
	result.Release = t.pairs[1].figures
	return result, nil
}
