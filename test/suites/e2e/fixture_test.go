//go:build integration

// Package e2e tests failover on a real control plane. A prefix such as Piraeus13 or CSM199 in a test name
// identifies the public bug report that the test reproduces.
//
// Most tests share one world. Those that need exclusive use of the nodes, the replicas or a cluster-wide
// object run first, serially. The others then run in parallel, each with its own node and volumes.
package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	startTimeout = 10 * time.Minute
	// testTimeout limits the total time that a test waits.
	testTimeout   = 100 * time.Second
	leaseDuration = 8 * time.Second
	suspectFor    = 3 * time.Second
)

func TestMain(m *testing.M) {
	os.Exit(shared.Run(context.Background(), m, (*world).close))
}

var shared rig.Shared[world]

// sharedWorld returns the shared world. It has short delays and no limit on failing nodes, so that one
// test does not block the next.
func sharedWorld(t *testing.T) *world {
	t.Helper()
	return shared.Get(t, func(ctx context.Context) (*world, error) {
		return startWorld(ctx, rig.Config{
			Nodes: 4, Replicas: 2,
			Values: enforceValues(shortLeases...),
			SidecarArgs: append([]string{
				"--workload-free-moves=2", "--workload-backoff-initial=1h", "--workload-backoff-max=1h",
			}, quickArgs...),
		})
	})
}

var (
	quickValues = []string{"failover.evictDeadline=4s", "failover.evictGraceMax=2s", "failover.holdOff=1s", "health.confirmAfter=1s", "health.interval=2s"}
	shortLeases = []string{"leaderElection.leaseDuration=" + leaseDuration.String(), "leaderElection.renewDeadline=6s", "leaderElection.retryPeriod=1s"}
	// longLeases keep the leader from losing its lease on a slow machine.
	longLeases = []string{"leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s"}
	quickArgs  = []string{"--suspect-for=" + suspectFor.String(), "--attacher-timeout=5s"}
)

// enforceValues enables quick failovers with a fence and no limit on failing nodes. Later values win.
func enforceValues(extra ...string) []string {
	return slices.Concat([]string{"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%"}, quickValues, extra)
}

// world is a rig plus the state that the tests share.
type world struct {
	*rig.Rig
	dir string
	// free contains the nodes that no test has reserved.
	free chan string
	// slots limits the number of reserved nodes, so that pods have somewhere to go.
	slots chan struct{}
	other *process.Process
}

// ownWorld starts a world for one test.
func ownWorld(t *testing.T, cfg rig.Config) *world {
	t.Helper()
	w, err := startWorld(t.Context(), cfg)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, w.close(!t.Failed())) })
	return w
}

// serialTest starts a test that has the shared world to itself, and reserves a node.
func serialTest(t *testing.T) (context.Context, *world, string) {
	t.Helper()
	w := sharedWorld(t)
	node := w.reserveNode(t)
	return testContext(t), w, node
}

// parallelTest is like serialTest for a test that runs alongside others.
func parallelTest(t *testing.T) (context.Context, *world, string) {
	t.Helper()
	t.Parallel()
	return serialTest(t)
}

func testContext(t *testing.T) context.Context { return rig.Context(t, testTimeout) }

func startWorld(ctx context.Context, cfg rig.Config) (*world, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, fmt.Errorf("a world takes more than %v to start", startTimeout))
	defer cancel()
	// Keep the path short enough for Unix sockets.
	dir, err := os.MkdirTemp("", "ha-e2e-")
	if err != nil {
		return nil, err
	}
	w := &world{dir: dir, free: make(chan string, cfg.Nodes), slots: make(chan struct{}, max(1, cfg.Nodes/2))}
	cfg.Dir, cfg.AuditLog = dir, filepath.Join(dir, "audit.log")
	cfg.NodeArgs = append(cfg.NodeArgs, "--volume-health-interval=500ms", "--lease-renew-interval=1s", "--csi-node-socket=unix://"+w.otherSocket())
	cfg.ClusterArgs = append([]string{"kube-controller-manager=--attach-detach-reconcile-sync-period=2s"}, cfg.ClusterArgs...)
	if w.other, err = startOther(w, cfg.Dir); err != nil {
		return nil, err
	}
	if w.Rig, err = rig.Start(ctx, cfg); err != nil {
		return nil, errors.Join(fmt.Errorf("%w; the logs are in %s", err, filepath.Join(dir, "logs")), w.other.Stop(time.Second))
	}
	for _, node := range w.Nodes {
		w.free <- node.Name
	}
	return w, nil
}

// close checks the invariants and stops the world. It keeps the logs after a failure.
func (w *world) close(passed bool) error {
	// The test's context is already canceled.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ledger, err := w.Driver.Ledger(ctx)
	if err == nil {
		err = rig.CheckExclusive(ledger)
	}
	requests, auditErr := w.CheckAudit()
	if auditErr == nil && requests == 0 {
		auditErr = errors.New("the audit log has no request of ha-sidecar")
	}
	err = errors.Join(err, auditErr, w.Stop(), w.other.Stop(10*time.Second))
	if err == nil && passed {
		return os.RemoveAll(w.dir)
	}
	fmt.Fprintf(os.Stderr, "the logs are in %s\n", filepath.Join(w.dir, "logs"))
	return err
}

// otherDriver is a second CSI driver that has only a node service and cannot be fenced.
const (
	otherDriver = "other.csi.example.com"
	otherNode   = "other-1"
)

func (w *world) otherSocket() string { return filepath.Join(w.dir, "other.sock") }

func startOther(w *world, dir string) (*process.Process, error) {
	path, err := rig.Program("simdriver")
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "driver"), 0o755), os.MkdirAll(filepath.Join(dir, "logs"), 0o755)); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "logs", "other-driver.log"))
	if err != nil {
		return nil, err
	}
	return process.Start(process.Config{Path: path, Log: log, ReadyText: "Serving", Args: []string{
		"node", "--endpoint=unix://" + w.otherSocket(), "--state-dir=" + filepath.Join(dir, "driver"), "--node-id=" + otherNode,
		"--name=" + otherDriver, "--health=none",
	}})
}

// reserveNode reserves a node on which the test may inject failures.
func (w *world) reserveNode(t *testing.T) string {
	t.Helper()
	w.slots <- struct{}{}
	name := <-w.free
	t.Cleanup(func() {
		w.free <- name
		<-w.slots
	})
	return name
}

// metric sums the leader's samples of a metric whose labels match a regexp. It returns 0 if it cannot
// read them.
func (w *world) metric(metric, labels string) (sum float64) {
	leader := w.Leader()
	if leader == nil {
		return 0
	}
	sum, _ = leader.Metric(metric, labels)
	return sum
}
