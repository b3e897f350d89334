//go:build integration

package e2e

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Runs with the default settings, and then with only the mode and the fence set.
func TestDefaults(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: 3, Replicas: 1, Values: []string{"rbac.finishMoves=true"}}) // the chart does not see the later flag
	db := w.startDatabase(testContext(t), t, "defaults", "node-1")
	db.keepsHold = true // for 10 minutes (--suspect-for)
	seen := func(want bool) func() bool {
		return func() bool { return abnormal(w.Pod(rig.Namespace, db.pod.Name)) == want }
	}

	// By default, ha-sidecar only reports what it would do.
	t.Run("ObserveTouchesNothing", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		db.breakPath(ctx)
		db.awaitWouldMove(ctx)
		db.repairPaths(ctx)
		db.await(ctx, "nothing is left to decide", func() bool { return w.metric("ha_sidecar_failover_answers", `.`) == 0 })
		db.wantNoAction(ctx)
	})

	db.restartSidecar(testContext(t), "--failover-mode=enforce", "--fence=detach")

	// Failures that end before they are confirmed move nothing.
	t.Run("LinstorCSI89_FlappingMovesNothing", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		for range 3 {
			db.breakPath(ctx)
			db.await(ctx, "the failure is seen", seen(true))
			db.repairPaths(ctx)
			db.await(ctx, "the recovery is seen", seen(false))
		}
		db.await(ctx, "the decision to wait was made", func() bool {
			return w.metric("ha_sidecar_failover_decisions_total", `action="wait".*reason="Unconfirmed"`) >= 1
		})

		db.await(ctx, "nothing is left to decide", func() bool { return w.metric("ha_sidecar_failover_answers", `.`) == 0 })
		db.wantNoAction(ctx)
	})

	begun := time.Now()
	t.Run("Karavi59_ActsWithoutOptionalFlags", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		db.breakPath(ctx)
		db.awaitMoved(ctx)
	})

	// The move starts after the confirmation period, not at the first report.
	t.Run("Stork598_ConfirmsBeforeActing", func(t *testing.T) {
		reported, ok := w.Observer.First(begun, func(ch rig.Change) bool {
			pod, isPod := ch.New.(*v1.Pod)
			return isPod && pod.Name == db.pod.Name && abnormal(pod)
		})
		acted, too := w.Observer.First(begun, func(ch rig.Change) bool {
			node, isNode := ch.New.(*v1.Node)
			return isNode && held(node)
		})
		if !ok || !too {
			t.Fatalf("reported: %v, acted: %v", ok, too)
		}
		t.Logf("%v from the report to the hold", acted.Sub(reported))
		if took := acted.Sub(reported); took < 9500*time.Millisecond {
			t.Errorf("it acted %v after the report, want 10 s (--health-confirm-after)", took)
		}
	})
}
