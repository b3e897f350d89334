package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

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

func abnormal(pod *v1.Pod) bool {
	return pod != nil && slices.ContainsFunc(pod.Status.VolumeHealth, func(h v1.PodVolumeHealth) bool { return len(h.HealthConditions) > 0 })
}

// reportTo makes the databases report failures to t until t ends.
func reportTo(t *testing.T, dbs ...*database) {
	for _, db := range dbs {
		parent := db.t
		db.t = t
		t.Cleanup(func() { db.t = parent })
	}
}

// wantNoAction checks that the pod and its VolumeAttachment are untouched and that no node was ever held.
func (db *database) wantNoAction(ctx context.Context) {
	db.t.Helper()
	db.wantUntouched(ctx)
	if n := len(db.deletions(db.pod.Name)); n != 0 {
		db.t.Errorf("%d pods were evicted", n)
	}
	for _, ch := range db.Observer.Changes() {
		if node, ok := ch.New.(*v1.Node); ok && held(node) {
			db.t.Fatalf("node %s was held", node.Name)
		}
	}
}

// Runs without a fence and with the default limit on failing nodes, which is one of three.
func TestWithoutFence(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1, Values: append(append([]string{"failover.mode=enforce"}, quickValues...), "health.confirmAfter=3s"),
		SidecarArgs: append([]string{"--storm-cooldown=20s"}, quickArgs...),
	})
	setup := testContext(t)
	var dbs []*database
	for i, node := range w.Nodes {
		dbs = append(dbs, w.startDatabase(setup, t, fmt.Sprintf("unfenced-%d", i+1), node.Name))
	}

	// Failing health calls move nothing.
	t.Run("CSM1766_DriverUnavailable", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, dbs...)
		sweeps, err := w.Driver.Inject(ctx, simctl.Fault{Method: "ControllerListVolumeHealth", Code: codes.Unavailable, Message: "array API unreachable"})
		rig.Must(t, err)
		var asked []string
		for _, node := range w.Nodes {
			id, err := node.Driver.Inject(ctx, simctl.Fault{Method: "NodeGetVolumeHealth", Code: codes.Unavailable, Message: "array API unreachable"})
			rig.Must(t, err)
			asked = append(asked, id)
		}
		if _, err := w.Driver.AwaitHits(ctx, sweeps, 4); err != nil {
			t.Fatal(err)
		}
		for i, node := range w.Nodes {
			if _, err := node.Driver.AwaitHits(ctx, asked[i], 4); err != nil {
				t.Fatal(err)
			}
			rig.Must(t, node.Driver.Clear(ctx))
		}
		rig.Must(t, w.Driver.Clear(ctx))
		for _, db := range dbs {
			db.wantNoAction(ctx)
		}
	})

	// While the driver's socket is gone, ha-sidecar is not ready and moves nothing.
	t.Run("CSM1766_DriverGone", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, dbs...)
		sidecar := w.Leader()
		rig.Must(t, w.Driver.DropSocket(ctx, 5*time.Second))
		dbs[0].await(ctx, "the sidecar is not ready", func() bool { return sidecar.Get("/readyz") != nil })
		dbs[0].await(ctx, "the sidecar is ready again", func() bool { return sidecar.Get("/readyz") == nil })
		for _, db := range dbs {
			db.wantNoAction(ctx)
		}
	})

	// A failure on all nodes points to the storage. The circuit breaker opens with one event, nothing moves,
	// and it closes by itself.
	t.Run("CSM1766_CSM1828_CSM1864_AllVolumesFailAtOnce", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, dbs...)
		for _, db := range dbs {
			db.breakPath(ctx)
		}
		dbs[0].await(ctx, "the breaker opens", func() bool { return len(w.Events(rig.Driver, "FailoverBreakerOpen")) > 0 })
		dbs[0].await(ctx, "every failure is confirmed", func() bool {
			return w.metric("ha_sidecar_failover_answers", `reason="BreakerOpen"`) == float64(len(dbs))
		})
		for _, db := range dbs {
			db.wantNoAction(ctx)
			db.repairPaths(ctx)
		}
		dbs[0].await(ctx, "the breaker closes", func() bool { return len(w.Events(rig.Driver, "FailoverBreakerClosed")) > 0 })
		for _, db := range dbs {
			db.wantNoAction(ctx)
		}
		if n := len(w.Events(rig.Driver, "FailoverBreakerOpen")); n != 1 {
			t.Errorf("%d FailoverBreakerOpen events, want 1", n)
		}
	})

	// A single failure afterwards is handled by eviction.
	t.Run("CSM1864_ResumesAfterTheOutage", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, dbs...)
		db := dbs[0]
		from := db.pod.Spec.NodeName
		db.breakPath(ctx)
		db.awaitMoved(ctx)
		db.repairPaths(ctx)
		db.awaitHoldReleased(ctx, from)
	})

	// Without a fence, a volume in use on a Ready node is never detached. At the deadline, the move ends with
	// an event and the pod stays.
	t.Run("Kubernetes106710_NoDetachWhileInUse", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, dbs...)
		db := dbs[1]
		db.hangContainerStop(ctx)
		db.breakPath(ctx)
		db.awaitEvent(ctx, "FailoverEnded", "")
		db.wantPodExists(ctx)
		va := db.liveAttachment(ctx)
		if !slices.Contains(w.Node(db.pod.Spec.NodeName).Status.VolumesInUse, v1.UniqueVolumeName("kubernetes.io/csi/"+rig.Driver+"^"+db.id())) {
			t.Errorf("the node does not have the volume in use: %v", w.Node(db.pod.Spec.NodeName).Status.VolumesInUse)
		}
		if va == nil || va.DeletionTimestamp != nil || !va.Status.Attached {
			t.Errorf("the VolumeAttachment was touched: %v", va)
		}
		// The pod moves once its containers stop.
		node := db.pod.Spec.NodeName
		rig.Must(t, w.NodeNamed(node).Agent.Release(ctx))
		db.awaitMoved(ctx)
		db.repairPaths(ctx)
		db.awaitHoldReleased(ctx, node)
	})

	t.Run("Kubernetes90794_RecoveryDuringHoldOff", func(t *testing.T) { recoveryDuringHoldOff(t, dbs[0]) })
	t.Run("CSM160_RateLimit", func(t *testing.T) { rateLimit(t, w) })
}
