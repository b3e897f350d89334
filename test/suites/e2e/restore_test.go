//go:build integration

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// After a restore of etcd, the watches of a running replica deliver nothing. The standby exits instead of leading with
// them, and a restarted replica provisions and moves pods.
func TestReplicasExitAfterARestoreOfEtcd(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) { cfg.Replicas = 1 })
	ctx := rig.Context(t, 5*time.Minute)

	// The first replica only puts the leases into the backup, which stops the API server for longer than they last.
	w.awaitLeader(ctx, t, w.Sidecars[0])
	rig.Must(t, w.StopSidecars())
	rig.Must(t, w.BackUpEtcd(ctx))

	leader := w.startReplica(ctx, t)
	w.awaitLeader(ctx, t, leader)
	standby := w.startReplica(ctx, t)
	_, err := w.Provision(ctx, "forgotten")
	rig.Must(t, err)
	rig.Must(t, w.AwaitLeaderRenewal(ctx))

	rig.Must(t, w.RestoreEtcd(ctx))
	if w.Claim(rig.Namespace, "forgotten") != nil {
		t.Fatal("a claim that is newer than the backup has survived the restore")
	}

	w.MustAwait(ctx, t, "the standby exits or leads", func() bool { return standby.Exited() || standby.Leads() })
	if standby.ExitCode() != 1 || !strings.Contains(w.LogOf(standby.Name), "as after a restore of etcd") {
		t.Fatalf("the standby has the exit code %d, want 1 and a message about the restore:\n%s", standby.ExitCode(), standby.Tail())
	}
	w.MustAwait(ctx, t, "the leader exits", leader.Exited)

	restarted := w.startReplica(ctx, t)
	w.awaitLeader(ctx, t, restarted)
	db := w.startDatabase(ctx, t, "after-the-restore", "")

	node := w.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	db.awaitMoved(ctx)
	db.recoverNode(ctx, node, nodectl.PowerOff)
}
