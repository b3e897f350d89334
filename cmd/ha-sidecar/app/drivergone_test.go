package app

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

var errNoDriver = errors.New("no driver")

// failingDriver fails for the first part of every ten minutes.
type failingDriver struct {
	began          time.Time
	failsFor       time.Duration
	staysConnected bool
}

func (d failingDriver) Connected() bool { return d.staysConnected || d.Ready() == nil }

func (d failingDriver) Ready() error {
	if time.Since(d.began)%(10*time.Minute) < d.failsFor {
		return errNoDriver
	}
	return nil
}

func TestProcessExitsWithoutItsDriver(t *testing.T) {
	const never, lease = time.Hour, 15 * time.Second
	for name, c := range map[string]struct {
		driver  failingDriver
		lease   time.Duration
		standby bool
		after   time.Duration
	}{
		"gone for good":                   {failingDriver{failsFor: time.Hour}, lease, false, lease},
		"gone, with a long lease":         {failingDriver{failsFor: time.Hour}, 40 * time.Second, true, 40 * time.Second},
		"short restarts do not add up":    {failingDriver{failsFor: 12 * time.Second}, lease, true, never},
		"a restart with a short lease":    {failingDriver{failsFor: 5 * time.Second}, 2 * time.Second, true, never},
		"one failed Probe":                {failingDriver{failsFor: 45 * time.Second, staysConnected: true}, lease, true, never},
		"hangs, and a standby is ready":   {failingDriver{failsFor: time.Hour, staysConnected: true}, lease, true, time.Minute},
		"fails its Probe in all replicas": {failingDriver{failsFor: time.Hour, staysConnected: true}, lease, false, never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), never)
				defer cancel()
				c.driver.began = time.Now()
				err := exitWithoutDriver(ctx, c.driver, c.lease, func() bool { return c.standby })
				if after := time.Since(c.driver.began); after != c.after || errors.Is(err, errNoDriver) == (c.after == never) {
					t.Errorf("returned %v after %v, want it after %v", err, after, c.after)
				}
			})
		})
	}
}

func TestStatusPromisesNoMoveWithoutTheDriver(t *testing.T) {
	r := sidecarReporter(t, "--failover-mode=enforce")
	r.wantProblems(t, "")
	_ = r.driver.Close()
	r.wantProblems(t, "DriverNotReady", "log of the driver's container")
	pods := []status.Pod{{DeadNode: status.Outcome{Result: status.Moves, Way: status.Fence}}}
	checks := r.processCaveats(r.built)
	if move.Qualify(pods, checks...); pods[0].DeadNode.Protected() {
		t.Errorf("the forecast is %+v", pods[0].DeadNode)
	}
}

func TestGaugesShowADriverThatIsNotReady(t *testing.T) {
	const problem = `setup_problems{code="DriverNotReady"} 1`
	socket := csiclienttest.Start(t).Path
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.startSidecar(socket, "--failover-mode=enforce", withEndpoint)
		f.wait(5 * time.Second)
		f.reporter.wantSample(t, problem, false)
		_ = f.reporter.driver.Close()
		f.reporter.wantSample(t, problem, true)
	})
}
