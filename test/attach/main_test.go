package attach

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
	// Short, but long enough to keep a lease on a busy machine.
	leaseDuration = 8 * time.Second
	renewDeadline = 6 * time.Second
	callTimeout   = 3 * time.Second
	retryStart    = 500 * time.Millisecond
)

// sidecarArgs are passed to every replica.
var sidecarArgs = []string{
	"--timeout=" + callTimeout.String(), "--reconcile-sync=2s",
	"--attacher-retry-interval-start=" + retryStart.String(), "--attacher-retry-interval-max=8s",
}

func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil { // they wait most of the time
		panic(err)
	}
	os.Exit(shared.Run(context.Background(), m, (*world).close))
}

var shared rig.Shared[world]

// world is a rig and the proxy that replicas use by default.
type world struct {
	*rig.Rig
	dir   string
	proxy *proxy
}

// sharedWorld returns the world, which is started on first use.
func sharedWorld(t *testing.T) *world {
	t.Helper()
	return shared.Get(t, startWorld)
}

// serialTest starts a test that has the shared world to itself.
func serialTest(t *testing.T) (context.Context, *world) {
	t.Helper()
	w := sharedWorld(t)
	return testContext(t), w
}

// parallelTest is like serialTest for a test that runs alongside others.
func parallelTest(t *testing.T) (context.Context, *world) {
	t.Helper()
	t.Parallel()
	return serialTest(t)
}

func testContext(t *testing.T) context.Context { return rig.Context(t, testTimeout) }

func startWorld(ctx context.Context) (*world, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, fmt.Errorf("a world takes more than %v to start", startTimeout))
	defer cancel()
	// Keep the path short enough for Unix sockets.
	dir, err := os.MkdirTemp("", "ha-attach-")
	if err != nil {
		return nil, err
	}
	w := &world{dir: dir}
	if w.proxy, err = newProxy(filepath.Join(dir, "wire.sock"), filepath.Join(dir, "driver.sock")); err != nil {
		return nil, err
	}
	w.Rig, err = rig.Start(ctx, rig.Config{
		Dir: dir, Nodes: 2, Replicas: 1, AuditLog: filepath.Join(dir, "audit.log"), ControllerManagerApart: true,
		ClusterArgs: []string{
			"kube-controller-manager=--attach-detach-reconcile-sync-period=2s", "kube-controller-manager=--pvclaimbinder-sync-period=1s",
		},
		Values: []string{
			"rbac.secretNamespaces={" + rig.Namespace + "}", "failover.holdOff=1s", "health.interval=2s",
			"leaderElection.leaseDuration=" + leaseDuration.String(), "leaderElection.renewDeadline=" + renewDeadline.String(), "leaderElection.retryPeriod=1s",
		},
		SidecarArgs: append([]string{"--csi-address=" + w.proxy.socket}, sidecarArgs...),
	})
	if err != nil {
		w.proxy.close()
		return nil, fmt.Errorf("%w; the logs are in %s", err, filepath.Join(dir, "logs"))
	}
	return w, nil
}

// close checks the invariants and stops the world. It keeps the logs after a failure.
func (w *world) close(passed bool) error {
	defer w.proxy.close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var err error
	if passed {
		err = w.check(ctx)
	}
	return errors.Join(err, w.Finish(passed && err == nil))
}

// check fails if a volume is still published or tracked by the leader. It also checks the whole run for
// volumes on two nodes, forbidden requests and false reports of a manual delete.
func (w *world) check(ctx context.Context) error {
	ledger, err := w.Driver.Ledger(ctx)
	if err == nil {
		err = rig.CheckExclusive(ledger)
	}
	if publications, perr := w.Driver.Publications(ctx); perr != nil || len(publications) > 0 {
		err = errors.Join(err, perr, fmt.Errorf("%d volumes are still published: %v", len(publications), publications))
	}
	if requests, aerr := w.CheckAudit(); aerr != nil || requests == 0 {
		err = errors.Join(err, fmt.Errorf("%d requests in the audit log: %w", requests, aerr))
	}
	return errors.Join(err,
		w.Await(ctx, "the leader has forgotten all volumes", func() bool { return w.trackedKeys() == 0 }),
		w.checkManual())
}

// checkManual checks that no detach by Kubernetes was mistaken for a manual delete.
func (w *world) checkManual() error {
	for _, e := range w.EventsOf("DeletedWhileInUse") {
		if !manuallyDeleted[e.InvolvedObject.Name] {
			return fmt.Errorf("an event says that %s was deleted by hand", e.InvolvedObject.Name)
		}
	}
	return nil
}

// trackedKeys returns the number of keys that the leader tracks or has queued, or -1 if that is unknown.
func (w *world) trackedKeys() float64 {
	leader := w.Leader()
	if leader == nil {
		return -1
	}
	keys, keysErr := leader.Metric("ha_sidecar_attach_keys", "")
	queued, queuedErr := leader.Metric("ha_sidecar_attach_lane_depth", "")
	if keysErr != nil || queuedErr != nil {
		return -1
	}
	return keys + queued
}
