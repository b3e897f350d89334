//go:build integration

package e2e

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

// Pods whose volume cannot be attached or mounted are not deleted in a loop when the node reports its
// storage unreachable. The reason is reported, and they start once the storage recovers.
func TestPiraeus20_StuckInContainerCreating(t *testing.T) {
	ctx, w, node := serialTest(t)
	unattached := w.startStuckDatabase(ctx, t, "piraeus20-unattached", node, w.Driver, "ControllerPublishVolume")
	unmounted := w.startStuckDatabase(ctx, t, "piraeus20-unmounted", node, w.NodeNamed(node).Driver, "NodeStageVolume")
	storage := func(ctx context.Context, conditions ...simctl.Condition) {
		rig.Check(t, w.Driver.SetStorageHealth(ctx, node, conditions...))
	}
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { storage(ctx) })
	storage(ctx, simctl.Condition{Kind: state.Unreachable, Reason: "ArrayUnreachable", Message: "no path to the array"})
	unmounted.awaitEvent(ctx, "FailoverRefused", "PodNotStarted")
	// A volume that is not attached has no health status on the node.
	unattached.await(ctx, "the VolumeAttachment reports the error", func() bool {
		va := unattached.attachment(node)
		return va != nil && va.Status.AttachError != nil && strings.Contains(va.Status.AttachError.Message, "no path to the array")
	})
	both := []*stuckDatabase{unattached, unmounted}
	for _, db := range both {
		db.annotatePod(ctx, "example.com/looked-at", "again") // triggers a reconcile
		db.awaitHits(ctx, db.hit+1)
		db.wantNeverEvicted(ctx)
	}
	if n := eventCount(w.Events(unmounted.pod.Name, "FailoverRefused")); n != 1 {
		t.Errorf("the refusal was reported %d times, want once", n)
	}
	storage(ctx)
	for _, db := range both {
		rig.Must(t, db.driver.Clear(ctx, db.fault))
		first := db.pod.UID
		if db.awaitFirstPod(ctx); db.pod.UID != first {
			t.Errorf("%s was replaced before it could start", db.pod.Name)
		}
		db.wantNeverEvicted(ctx)
	}
	if held(w.Node(node)) {
		t.Errorf("%s is held although nothing moves", node)
	}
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
	db.await(ctx, "the pod waits for its volume", func() bool {
		db.pod = w.Pod(rig.Namespace, name+"-0")
		return db.pod != nil && db.pod.Spec.NodeName == node && db.attachment(node) != nil
	})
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
