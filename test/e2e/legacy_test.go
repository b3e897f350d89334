package e2e

import (
	"context"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// Drivers for CSI 1.12 or older only report whether a volume is abnormal, without a cause or a node.
func TestLegacyDialect(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1, Health: "legacy", SidecarArgs: quickArgs,
		Values: enforceValues("health.interval=500ms"),
	})
	db := w.database(bounded(t), t, "legacy", "node-1")
	conditions := func() []v1.VolumeHealthCondition {
		if claim := w.Claim(rig.Namespace, db.name); claim != nil && claim.Status.HealthStatus != nil {
			return claim.Status.HealthStatus.HealthConditions
		}
		return nil
	}

	// By default, an abnormal volume is reported on the claim and nothing moves.
	t.Run("ReportTellsAndTouchesNothing", func(t *testing.T) {
		ctx := bounded(t)
		in(t, db)
		db.fails(ctx)
		db.await(ctx, "the claim's status tells of it", func() bool {
			return slices.ContainsFunc(conditions(), func(c v1.VolumeHealthCondition) bool {
				return c.Status == v1.VolumeHealthDegraded && c.Reason == "VolumeConditionAbnormal" && c.Message != ""
			})
		})
		db.await(ctx, "an event on the claim tells of it", func() bool { return len(w.Events(db.name, "VolumeConditionAbnormal")) == 1 })
		db.await(ctx, "it is decided to report it", func() bool {
			return w.counted("ha_sidecar_failover_answers", `action="report".*reason="Degraded"`) == 1
		})
		db.quiet(ctx)
		db.heals(ctx)
		db.await(ctx, "the claim's status tells of the end", func() bool { return len(conditions()) == 0 })
		db.await(ctx, "an event on the claim tells of the end", func() bool { return len(w.Events(db.name, "VolumeConditionNormal")) == 1 })
		db.quiet(ctx)
	})

	t.Run("FailoverIsObserved", func(t *testing.T) {
		ctx := bounded(t)
		in(t, db)
		db.restarts(ctx, "--legacy-abnormal=failover", "--failover-mode=observe")
		db.fails(ctx)
		db.wouldMove(ctx)
	})

	t.Run("FailoverMoves", func(t *testing.T) {
		ctx := bounded(t)
		in(t, db)
		db.restarts(ctx, "--legacy-abnormal=failover", "--evict-deadline=1m")
		db.moves(ctx)
		db.heals(ctx)
	})

	// The volume recovers while the evicted pod is terminating. The move is no longer needed, but it completes
	// and is reported. A stuck virtual node sends no pod status, so the sweep detects the recovery.
	t.Run("RecoveryWhileItsPodStops", func(t *testing.T) {
		ctx := bounded(t)
		in(t, db)
		node := db.pod.Spec.NodeName
		db.hangs(ctx)
		db.fails(ctx)
		db.awaitEvent(ctx, "FailoverEvicted", "")
		db.cordons(ctx) // or the pod might come back to the node that it leaves
		db.heals(ctx)
		db.await(ctx, "nothing is left to decide", func() bool { return w.counted("ha_sidecar_failover_answers", `.`) == 0 })
		db.podStays(ctx)
		rig.Must(t, w.NodeNamed(node).Agent.Release(ctx))
		db.moves(ctx)
		db.await(ctx, "the end is told", func() bool {
			return w.HasEvent(node, "FailoverDone", "["+db.pv.Name+"]")
		})
	})
}

// cordons keeps pods off the pod's node until the test ends.
func (db *database) cordons(ctx context.Context) {
	db.t.Helper()
	node := db.pod.Spec.NodeName
	rig.Cleanup(db.t, caseBound, func(ctx context.Context) { db.cordon(ctx, node, false) })
	db.cordon(ctx, node, true)
}

// restarts replaces all replicas with one that has the extra flags.
func (db *database) restarts(ctx context.Context, flags ...string) {
	db.t.Helper()
	if _, err := db.Restart(ctx, flags...); err != nil {
		db.t.Fatal(err)
	}
}

// wouldMove waits until observe mode reports the move, and checks that nothing changed.
func (db *database) wouldMove(ctx context.Context) {
	db.t.Helper()
	db.awaitEvent(ctx, "FailoverWouldMove", "--failover-mode=enforce would move 1 pods off the node")
	for _, metric := range []string{"ha_sidecar_failover_decisions_total", "ha_sidecar_failover_answers"} {
		db.await(ctx, metric+" has the move", func() bool { return db.counted(metric, `action="move"`) == 1 })
	}
	db.quiet(ctx)
	if n := db.counted("ha_sidecar_failover_step_seconds_count", "."); n != 0 {
		db.t.Errorf("%v steps of a walk were taken", n)
	}
}
