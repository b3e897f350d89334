//go:build integration && real

package real

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The old leader keeps running and could renew its Lease, but no port-forward reaches it.
func TestStatusAnswersWhileTheKubeletOfTheLeaderIsDead(t *testing.T) {
	c := startCluster(t, rig.Config{ClusterMode: true, Lax: true, WithoutIPMI: true, Images: []string{postgres.Image}, AttacherArgs: []string{rig.NoReconcile}})
	c.must(c.InstallCluster(c.ctx, nil))
	leader, err := c.AwaitLeaderPod(c.ctx)
	c.must(err)
	node := leader.Spec.NodeName
	db, err := postgres.Start(rig.Context(t, 2*timeout), c.Rig, "db", node, rig.DeclareDetach)
	c.must(err)
	defer db.Stop()
	c.must(db.AwaitCommits(c.ctx, 100))

	f, err := db.Fail(c.ctx, postgres.DeadKubelet)
	c.must(err)
	_, err = c.AwaitStatus(c.ctx, "the move, from another leader", func(s status.Status) bool {
		in := s.Instances[0]
		return in.Acting && in.Leader != leader.Name && len(in.PastMoves) == 1 && !in.PastMoves[0].Recovered.IsZero()
	})
	c.must(err)
	screen := c.status("pod/" + db.Pod().Name)
	t.Log(screen.Text)
	screen.Want(t, 3, "off "+node+" to node-", "(dead node, fence)", "Last heartbeat", "Confirmed", "Fenced", "Recreated", "Attached", "Ready")
	c.must(db.Repair(c.ctx, f))
	c.must(db.AwaitReturn(c.ctx, f))
	c.verify(db)
}
