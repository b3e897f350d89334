package app

import (
	"context"
	"fmt"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// driverRestartTime lets the kubelet restart the driver's container once, however short the lease is.
	driverRestartTime = 10 * time.Second
	// probeFailureTimeout is long enough for a second Probe, so that a single failed one changes no leader.
	probeFailureTimeout = 2 * csiclient.DefaultProbeInterval
)

// driverState is the part of csiclient.Client that shows whether the driver works.
type driverState interface {
	Connected() bool
	Ready() error
}

// exitWithoutDriver returns an error once this replica should leave the leases to another one:
//
//   - The driver has been disconnected for one lease. The upstream sidecars exit then too.
//   - The driver is connected but keeps failing its Probe, and another replica is ready. Without such a replica the
//     process stays, because the driver may still serve other calls.
//
// The restarted process waits for its driver before it joins the election.
func exitWithoutDriver(ctx context.Context, driver driverState, lease time.Duration, hasReadyReplica func() bool) error {
	// The checks are counted, so that time in which this process was frozen is not held against the driver.
	var disconnected, unready time.Duration
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(resignCheckInterval):
		}

		problem := driver.Ready()
		if problem == nil {
			disconnected = 0
			unready = 0
			continue
		}

		unready += resignCheckInterval
		disconnected += resignCheckInterval
		if driver.Connected() {
			disconnected = 0
		}

		// A leader without its driver can attach nothing, and its leases would keep a standby with a working driver idle.
		if disconnected >= max(lease, driverRestartTime) {
			return fmt.Errorf("the driver has been gone for %v; exiting, so that a replica with a working driver leads: %w", disconnected, problem)
		}
		if unready >= probeFailureTimeout && hasReadyReplica() {
			return fmt.Errorf("the driver has not been ready for %v; exiting, so that a replica with a working driver leads: %w", unready, problem)
		}
	}
}

// readyReplicaCheck returns a function that reports whether another replica is ready. Only a process that runs
// failover has the caches for that.
func (d deps) readyReplicaCheck(c *controllers) func() bool {
	if c.decider == nil {
		return func() bool { return false }
	}
	return d.dependencyChecker(c).HasReadyReplica
}

// checkDriver reports a driver that does not work now. If its volumes are attached, no pod can move without it.
func (d deps) checkDriver() ([]status.Problem, []move.Check) {
	if d.driver == nil {
		return nil, nil
	}

	err := d.driver.Ready()
	if err == nil {
		return nil, nil
	}

	problems := []status.Problem{{
		Code: status.DriverNotReady, Message: "the leader's CSI driver does not work: " + err.Error(),
		Remedy: "read the log of the driver's container in the leader's pod; if a standby is Ready and has not taken over after two minutes, delete the leader's pod",
	}}

	// Without attachments, a pod moves with no call to the controller plugin.
	if !d.builtFor.attachable {
		return problems, nil
	}

	finding := move.Finding{Reason: move.DependencyDown, Detail: "the leader's CSI driver does not work, so it cannot detach or attach a volume", Remedy: problems[0].Remedy}
	return problems, []move.Check{func(*status.Pod, move.Scenario, status.Way) []move.Caveat {
		return []move.Caveat{{Result: status.Blocked, Finding: finding}}
	}}
}
