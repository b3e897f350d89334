// Package provision tests provisioning on a real control plane. A prefix such as Provisioner131 in a test
// name identifies the public bug report that the test reproduces.
package provision

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

const (
	startTimeout = 2 * time.Minute
	// testTimeout limits the total time that a test waits.
	testTimeout = 75 * time.Second
	// serialTimeout is the limit for serial tests. Hundreds of claims are slow on a busy machine, and an
	// unfinished serial test would break all later ones.
	serialTimeout = 4 * time.Minute
	// Short, but long enough to keep a lease on a busy machine.
	leaseDuration = 8 * time.Second
	renewDeadline = 6 * time.Second
	callTimeout   = 3 * time.Second
	retryStart    = 300 * time.Millisecond
	sweepInterval = 3 * time.Second
)

// sidecarArgs are passed to every replica. -v=5 logs driver calls, which is where a secret could leak.
var sidecarArgs = []string{
	"--timeout=" + callTimeout.String(), "--snapshot-orphan-sweep-interval=" + sweepInterval.String(),
	"--retry-interval-start=" + retryStart.String(), "--retry-interval-max=4s", "--worker-threads=20", "-v=5",
}

// zones is the topology of the shared world.
var zones = map[string]map[string]string{
	"node-1": {"example.com/zone": "a"}, "node-2": {"example.com/zone": "b"}, "node-3": {"example.com/zone": "c"},
}

func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil { // they wait most of the time
		panic(err)
	}
	os.Exit(shared.Run(context.Background(), m, (*world).close))
}

var shared rig.Shared[world]

// replicas is the number of replicas in the shared world between tests.
const replicas = 2

// world is a rig plus the state that the tests share.
type world struct {
	*rig.Rig
	dir string
	// forbids is set if tests revoke permissions, so that forbidden requests are expected.
	forbids bool
	// ended contains the replicas that were expected to exit.
	ended map[*rig.Sidecar]bool
}

func startWorld(ctx context.Context, cfg rig.Config) (*world, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, fmt.Errorf("a world takes more than %v to start", startTimeout))
	defer cancel()
	// Keep the path short enough for Unix sockets.
	dir, err := os.MkdirTemp("", "ha-prov-")
	if err != nil {
		return nil, err
	}
	w := &world{dir: dir, ended: map[*rig.Sidecar]bool{}}
	cfg.Dir, cfg.AuditLog = dir, filepath.Join(dir, "audit.log")
	cfg.Values = append([]string{
		"leaderElection.leaseDuration=" + leaseDuration.String(), "leaderElection.renewDeadline=" + renewDeadline.String(), "leaderElection.retryPeriod=1s",
		"failover.mode=off", "rbac.secretNamespaces={*}",
	}, cfg.Values...)
	cfg.SidecarArgs = append(append([]string{}, sidecarArgs...), cfg.SidecarArgs...)
	if w.Rig, err = rig.Start(ctx, cfg); err != nil {
		return nil, fmt.Errorf("%w; the logs are in %s", err, filepath.Join(dir, "logs"))
	}
	return w, w.SnapshotCRDs(ctx)
}

// close checks the invariants and stops the world. It keeps the logs after a failure.
func (w *world) close(passed bool) error {
	var err error
	if passed {
		err = w.checkLeaks()
	}
	if passed && err == nil && !w.forbids {
		_, err = w.CheckAudit()
	}
	return errors.Join(err, w.Finish(passed && err == nil))
}

// ownWorld starts a world for one test.
func ownWorld(t *testing.T, cfg rig.Config) *world {
	t.Helper()
	w, err := startWorld(t.Context(), cfg)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, w.close(!t.Failed())) })
	return w
}

// parallelTest starts a parallel test in the shared world.
func parallelTest(t *testing.T) *scenario {
	t.Helper()
	t.Parallel()
	return newScenario(t, sharedWorld(t))
}

// serialTest starts a test that needs the shared world to itself. Stopped replicas are replaced afterwards.
func serialTest(t *testing.T) *scenario {
	t.Helper()
	s := newScenario(t, sharedWorld(t))
	s.ctx = rig.Context(t, serialTimeout)
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		for n := len(s.running()); n < replicas; n++ {
			if _, err := s.StartSidecar(ctx); err != nil {
				t.Error(err)
			}
		}
	})
	return s
}

func sharedWorld(t *testing.T) *world {
	t.Helper()
	return shared.Get(t, func(ctx context.Context) (*world, error) {
		return startWorld(ctx, rig.Config{
			Nodes: len(zones), Replicas: replicas, Topology: zones,
			// Otherwise, load tests would measure kube-controller-manager's rate limit.
			ClusterArgs: []string{"kube-controller-manager=--kube-api-qps=1000", "kube-controller-manager=--kube-api-burst=1000"},
		})
	})
}
