//go:build integration

package e2e

import (
	"context"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// quickReconcile makes an attacher's comparison with the storage due at the end of any freeze.
const quickReconcile = "--reconcile-sync=2s"

func TestPodWaitsWhileAFrozenAttacherCouldUndoItsFence(t *testing.T) {
	ctx, db, frozen := freezeLeadingAttacher(t, quickReconcile)
	db.awaitDecision(ctx, "AttacherMayThaw")
	rig.Must(t, frozen.Thaw(ctx))
	db.wantIntact()
	db.wantNeverMoved(ctx)

	rig.Must(t, db.NodeNamed("node-1").SwitchOff(ctx))
	db.declareOff(ctx, t, "node-1")
	db.awaitMoved(ctx)
}

func TestPodLeavesAFrozenAttacherThatDoesNotReconcile(t *testing.T) {
	ctx, db, frozen := freezeLeadingAttacher(t, rig.NoReconcile)
	db.awaitMoved(ctx)
	rig.Must(t, frozen.Thaw(ctx))
	db.wantCutOff(ctx)
}

// freezeLeadingAttacher fails node-1, with a database and the leading external-attacher, and waits for the next leader.
func freezeLeadingAttacher(t *testing.T, flag string) (context.Context, *database, *rig.AttacherPod) {
	t.Helper()
	ctx, w := storageWorld(t, nil, asCluster(classfence.Detach), func(cfg *rig.Config) { cfg.AttacherArgs = []string{flag} })
	db := w.newClaim(ctx, t, "data")
	rig.Must(t, w.StopUpstream())
	start := func(node string) *rig.AttacherPod {
		attacher, err := w.StartAttacherPod(ctx, node)
		rig.Must(t, err)
		t.Cleanup(attacher.Close)
		return attacher
	}
	leader := start("node-1")
	rig.Must(t, leader.AwaitLeads(ctx))
	standby := start("node-3")
	db = db.runOn(ctx, "node-1")

	rig.Must(t, leader.Freeze())
	rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
	rig.Must(t, standby.AwaitLeads(ctx))
	return ctx, db, leader
}

func TestThawedSidecarDoesNotUndoTheFenceOfItsSuccessor(t *testing.T) {
	ctx, w := storageWorld(t, nil, withValues("leaderElection.leaseDuration=20s", "leaderElection.renewDeadline=15s"), func(cfg *rig.Config) { cfg.Replicas = 0 })
	api, kubeconfig, err := w.LinkToAPI(ctx)
	rig.Must(t, err)
	t.Cleanup(api.Close)
	leader, err := w.StartSidecar(ctx, "--kubeconfig="+kubeconfig, quickReconcile)
	rig.Must(t, err)
	db := w.newClaim(ctx, t, "data").runOn(ctx, "node-1")
	_, err = w.StartSidecar(ctx)
	rig.Must(t, err)

	// The link stays frozen, so that the caches are stale after the thaw.
	api.Freeze()
	rig.Must(t, leader.Pause())
	rig.Must(t, w.NodeNamed("node-1").Partition(ctx))
	db.awaitMoved(ctx)
	rig.Must(t, leader.Continue())
	db.await(ctx, "the old leader has ended", leader.Exited)
	db.wantCutOff(ctx)
}
