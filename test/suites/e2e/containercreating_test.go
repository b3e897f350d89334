//go:build integration

package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// The node reports its storage unreachable. Pods whose volumes cannot be mounted or attached are not deleted, and start
// when the storage recovers.
func TestPiraeus20_StuckInContainerCreating(t *testing.T) {
	ctx, w, node := serialTest(t)
	unattached := w.startStuckDatabase(ctx, t, "piraeus20-unattached", node, w.Driver, "ControllerPublishVolume")
	unmounted := w.startStuckDatabase(ctx, t, "piraeus20-unmounted", node, w.NodeNamed(node).Driver, "NodeStageVolume")
	storage := func(ctx context.Context, conditions ...simctl.Condition) {
		rig.Check(t, w.Driver.SetStorageHealth(ctx, node, conditions...))
	}
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { storage(ctx) })
	storage(ctx, simctl.Condition{Kind: state.Unreachable, Reason: "ArrayUnreachable", Message: "no path to the array"})
	unmounted.await(ctx, "the claim shows the report", func() bool { return len(w.Events(unmounted.name, health.EventAbnormal)) > 0 })
	// A volume that is not attached has no health status on the node.
	unattached.await(ctx, "the VolumeAttachment reports the error", func() bool {
		va := unattached.attachment(node)
		return va != nil && va.Status.AttachError != nil && strings.Contains(va.Status.AttachError.Message, "no path to the array")
	})
	unattached.annotatePod(ctx, "example.com/looked-at", "again") // triggers a reconcile
	unattached.awaitHits(ctx, unattached.hit+1)
	unattached.wantNeverEvicted(ctx)
	storage(ctx)
	rig.Must(t, w.Driver.Clear(ctx, unattached.fault))
	unattached.awaitFirstPod(ctx)
	unattached.wantNeverEvicted(ctx)

	rig.Must(t, unmounted.driver.Clear(ctx, unmounted.fault))
	unmounted.awaitFirstPod(ctx)
	unmounted.wantNeverEvicted(ctx)
}

// The volume is mounted and fails, though the pod is still Pending.
func TestPodInItsInitContainerIsEvicted(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startInitializing(ctx, t, "initializing", node)
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "")
	db.awaitMoved(ctx)
}

// startInitializing starts a database whose init container does not end on the node.
func (w *world) startInitializing(ctx context.Context, t *testing.T, name, node string) *database {
	t.Helper()
	db := w.createDatabase(ctx, t, name, node, func(p *v1.PodTemplateSpec) {
		recovery := p.Spec.Containers[0]
		recovery.Name, recovery.Command = "recovery", []string{"sh", "-c", `[ "$NODE_NAME" != "$0" ] || exec sleep 3600`, node}
		p.Spec.InitContainers = []v1.Container{recovery}
	})
	db.awaitPending(ctx, node, func(pod *v1.Pod) bool {
		return len(pod.Status.InitContainerStatuses) > 0 && pod.Status.InitContainerStatuses[0].State.Running != nil
	})
	return db
}

// awaitPending waits until the first pod is Pending on the node, has a VolumeAttachment there, and meets the
// conditions.
func (db *database) awaitPending(ctx context.Context, node string, conditions ...func(*v1.Pod) bool) {
	db.t.Helper()
	db.await(ctx, db.name+" is Pending on "+node, func() bool {
		pod := db.Pod(rig.Namespace, db.name+"-0")
		db.pod = pod
		return pod != nil && pod.Spec.NodeName == node && pod.Status.Phase == v1.PodPending && db.attachment(node) != nil &&
			!slices.ContainsFunc(conditions, func(met func(*v1.Pod) bool) bool { return !met(pod) })
	})
}

// stuckDatabase is a database whose pod cannot start.
type stuckDatabase struct {
	*database
	driver *simctl.Client
	fault  string
	// hit is the fault's last observed hit count.
	hit int
}

// startStuckDatabase starts a database for whose volume the given driver method fails, and waits for the first failure.
func (w *world) startStuckDatabase(ctx context.Context, t *testing.T, name, node string, driver *simctl.Client, method string) *stuckDatabase {
	t.Helper()
	db := &stuckDatabase{database: w.provision(ctx, t, name), driver: driver}
	db.fault = inject(ctx, t, driver, simctl.Fault{
		Method: method, Volume: db.id(), Node: node, Code: codes.Internal, Message: "no path to the array",
	})
	db.start(ctx, node)
	db.awaitHits(ctx, 1)
	db.awaitPending(ctx, node)
	return db
}

// awaitHits waits until the fault has triggered n times.
func (db *stuckDatabase) awaitHits(ctx context.Context, n int) {
	db.t.Helper()
	now, err := db.driver.AwaitHits(ctx, db.fault, n)
	rig.Must(db.t, err)
	db.hit = now.Hits
}

// wantNeverEvicted checks that the pod was never evicted or deleted.
func (db *stuckDatabase) wantNeverEvicted(ctx context.Context) {
	db.t.Helper()
	db.wantUntouched(ctx)
	if n := len(db.deletions(db.pod.Name)); n != 0 {
		db.t.Errorf("%d pods of %s were deleted", n, db.name)
	}
}
