package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// A kubelet restarts a container at once after its first exit. Then it waits, twice as long each time.
const (
	firstBackOff = 10 * time.Second
	maxBackOff   = 5 * time.Minute
)

// replica stands for a container of ha-sidecar. It has its own link to the API server, and is restarted when it exits.
type replica struct {
	name string
	url  string
	link *rig.Link
	// quota is nil without a CPU limit.
	quota   *quota
	command []string
	log     *os.File

	mu sync.Mutex
	// process is the latest one, which may have exited.
	process *process.Process
	// leasesLost counts the processes that have exited because they no longer led.
	leasesLost int
}

// prepare creates what the replica needs to run. The caller must call close, also after an error.
func (r *replica) prepare(ctx context.Context, bed *testbed, conditions phase) (err error) {
	if r.log, err = os.Create(filepath.Join(bed.dir, "logs", r.name+".log")); err != nil {
		return err
	}

	if r.link, err = rig.NewLink(strings.TrimPrefix(bed.cluster.RESTConfig().Host, "https://"), ""); err != nil {
		return err
	}
	if conditions.delay {
		r.link.SetRoundTrip(roundTrip)
	}
	kubeconfig, err := r.link.Kubeconfig(bed.kubeconfig)
	if err != nil {
		return err
	}

	endpoint, err := world.FreeEndpoint(ctx)
	if err != nil {
		return err
	}
	r.url = "http://" + endpoint

	program, err := rig.Program("ha-sidecar")
	if err != nil {
		return err
	}

	// The audit log knows a replica by the name of its program's file.
	path := filepath.Join(bed.dir, r.name)
	if err := os.Symlink(program, path); err != nil {
		return err
	}
	r.command = slices.Concat([]string{
		path, "--csi-address=" + bed.socket, "--kubeconfig=" + kubeconfig, "--http-endpoint=" + endpoint, "--leader-election-namespace=" + namespace,
	}, sidecarFlags)

	if conditions.quota {
		if r.quota, err = newQuota(r.name); err != nil {
			return err
		}
		r.command = r.quota.wrap(r.command)
	}
	return nil
}

// close releases what prepare has created. run must have returned.
func (r *replica) close() error {
	var errs []error
	if r.quota != nil {
		errs = append(errs, r.quota.remove())
	}
	if r.link != nil {
		r.link.Close()
	}
	if r.log != nil {
		errs = append(errs, r.log.Close())
	}
	return errors.Join(errs...)
}

// run keeps a process running until ctx ends. It fails if one exits for any other reason than a lost Lease.
func (r *replica) run(ctx context.Context) error {
	var backOff time.Duration
	for ctx.Err() == nil {
		exit, err := r.runOnce(ctx)
		if exit == "" {
			return err
		}
		if !strings.Contains(exit, leader.ErrLost.Error()) {
			return fmt.Errorf("%s has exited: %s", r.name, exit)
		}

		r.mu.Lock()
		r.leasesLost++
		r.mu.Unlock()
		fmt.Printf("    %s has lost its Lease, and restarts after %v\n", r.name, backOff)

		rig.Pause(ctx, backOff)
		backOff = min(max(2*backOff, firstBackOff), maxBackOff)
	}
	return nil
}

// runOnce runs one process until ctx ends. If the process exits before that, runOnce returns the end of its output.
func (r *replica) runOnce(ctx context.Context) (exit string, _ error) {
	// A user's own timers would replace the defaults that are measured. ha-sidecar ignores an empty value.
	env := []string{"HTTP2_READ_IDLE_TIMEOUT_SECONDS=", "HTTP2_PING_TIMEOUT_SECONDS=", "GOMAXPROCS="}
	p, err := process.Start(process.Config{Path: r.command[0], Args: r.command[1:], Env: env, Log: r.log})
	if err != nil {
		return "", err
	}
	defer p.Kill()

	r.mu.Lock()
	r.process = p
	r.mu.Unlock()

	select {
	case <-ctx.Done():
		return "", nil
	case <-p.Done():
		return p.Tail(), nil
	}
}

// pid returns the ID of the latest process, or 0 before the first.
func (r *replica) pid() int {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.process == nil {
		return 0
	}
	return r.process.Pid()
}

func (r *replica) isReady(ctx context.Context) bool {
	return world.Get(ctx, r.url+"/readyz", io.Discard) == nil
}

func (r *replica) leads(ctx context.Context) bool {
	var answer strings.Builder
	err := world.Get(ctx, r.url+"/debug/leader", &answer)
	return err == nil && strings.HasPrefix(answer.String(), "leads")
}
