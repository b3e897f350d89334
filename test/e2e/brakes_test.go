package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// Two volumes fail on one node. The one that recovers during the hold-off stays, and the other moves.
func recoveryDuringHoldOff(t *testing.T, fails *database) {
	ctx := testContext(t)
	reportTo(t, fails)
	recovers := fails.startDatabase(ctx, t, "recovers", fails.pod.Spec.NodeName)
	waiting := func(want float64) func() bool {
		return func() bool {
			return fails.metric("ha_sidecar_failover_answers", `action="wait".*reason="HoldOff"`) == want
		}
	}
	before := len(fails.deletions(fails.pod.Name))
	fails.restartSidecar(ctx, "--hold-off=8s", "--health-confirm-after=500ms")
	fails.breakPath(ctx)
	recovers.breakPath(ctx)
	fails.await(ctx, "both are confirmed and held off", waiting(2))
	recovers.repairPaths(ctx)
	fails.await(ctx, "one is held off still", waiting(1))
	fails.wantUntouched(ctx)
	if n := len(fails.deletions(fails.pod.Name)); n != before {
		t.Errorf("%d pods of %s were evicted before the hold-off had passed", n-before, fails.name)
	}
	from := fails.pod.Spec.NodeName
	fails.awaitMoved(ctx)
	recovers.wantUntouched(ctx)
	if n := len(recovers.deletions(recovers.pod.Name)); n != 0 {
		t.Errorf("%d pods of %s were evicted, although its volume had recovered", n, recovers.name)
	}
	fails.repairPaths(ctx)
	fails.awaitHoldReleased(ctx, from)
}

// Pods beyond --moves-per-minute are left untouched and reported as rate limited.
func rateLimit(t *testing.T, w *world) {
	ctx := testContext(t)
	const pods, rate = 5, 3
	dbs := w.startDatabases(ctx, t, "csm160-rate", pods, w.Nodes[0].Name)
	dbs[0].restartSidecar(ctx, fmt.Sprintf("--moves-per-minute=%d", rate))
	for _, db := range dbs {
		db.breakPath(ctx)
	}
	gone := func() (n int) {
		for _, db := range dbs {
			n += len(w.deletions(db.pod.Name))
		}
		return n
	}
	dbs[0].await(ctx, "some go and the others wait for the rate", func() bool {
		return gone() >= rate && w.metric("ha_sidecar_failover_answers", `action="wait".*reason="RateLimited"`) == pods-rate
	})
	moved := 0
	for _, db := range dbs {
		if len(w.deletions(db.pod.Name)) == 0 {
			continue
		}
		moved++
		db.awaitMoved(ctx)
	}
	for _, db := range dbs {
		if len(db.uids) == 1 {
			db.wantUntouched(ctx)
		}
	}
	if n := gone(); moved != rate || n != rate {
		t.Errorf("%d pods of %d volumes were evicted, want %d within a minute (--moves-per-minute)", n, moved, rate)
	}
}

// startDatabases starts n databases on one node and waits until all run.
func (w *world) startDatabases(ctx context.Context, t *testing.T, prefix string, n int, node string) []*database {
	t.Helper()
	dbs := make([]*database, n)
	for i := range dbs {
		dbs[i] = w.createDatabase(ctx, t, fmt.Sprintf("%s-%02d", prefix, i), node, func(p *v1.PodTemplateSpec) {
			container := &p.Spec.Containers[0]
			container.Command = append(container.Command, "--interval=250ms")
		})
	}
	for _, db := range dbs {
		if db.awaitFirstPod(ctx); db.pod.Spec.NodeName != node {
			t.Fatalf("%s runs on %s and not on %s", db.name, db.pod.Spec.NodeName, node)
		}
	}
	return dbs
}

const (
	// drainTimeout is the time allowed for moving all pods. Most of it is spent stopping and starting 20 writers.
	drainTimeout = time.Minute
)

// All pods of a node are moved, concurrently.
func TestCSM160_ManyPodsOfOneNode(t *testing.T) {
	ctx, w, node := parallelTest(t)
	const pods = 20
	dbs := w.startDatabases(ctx, t, "csm160", pods, node)
	begun := time.Now()
	for _, db := range dbs {
		db.breakPath(ctx)
	}
	for _, db := range dbs {
		db.awaitMoved(ctx)
	}
	took := time.Since(begun)
	requests, err := w.Requests()
	rig.Must(t, err)
	requests = slices.DeleteFunc(requests, func(q rig.Request) bool {
		return q.Resource != "pods" || q.Subresource != "eviction" || !strings.HasPrefix(q.Name, "csm160-")
	})
	terminating, asked := w.mostTerminating(dbs), rig.MostAtOnce(requests)
	t.Logf("%d pods moved in %v, at most %d of them terminating and %d being asked at once", pods, took, terminating, asked)
	if took > drainTimeout {
		t.Errorf("it took %v until all had moved, want at most %v", took, drainTimeout)
	}
	if terminating < 2 {
		t.Error("the pods went one by one")
	}
	if len(requests) < pods || asked < 2 {
		t.Errorf("%d evictions were asked for, up to %d at once, want at least %d, side by side", len(requests), asked, pods)
	}
}

// mostTerminating returns how many of the original pods were terminating at the same time.
func (w *world) mostTerminating(dbs []*database) (most int) {
	first, now := map[types.UID]bool{}, map[types.UID]bool{}
	for _, db := range dbs {
		first[types.UID(db.uids[0])] = true
	}
	for _, ch := range w.Observer.Changes() {
		if pod, ok := ch.New.(*v1.Pod); ok && first[pod.UID] && pod.DeletionTimestamp != nil {
			now[pod.UID] = true
		}
		if pod, ok := ch.Old.(*v1.Pod); ok && ch.Verb == "deleted" {
			delete(now, pod.UID)
		}
		most = max(most, len(now))
	}
	return most
}
