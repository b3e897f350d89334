//go:build integration && real

package real

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// unknownFor is how long the API server stays out of reach after Kubernetes has set Ready to Unknown.
const unknownFor = 10 * time.Second

// Both fences cover the database, and all timers of Kubernetes and ha-sidecar have their defaults.
func TestPostgreSQLKeepsRunningWhileItsKubeletReconnects(t *testing.T) {
	t.Parallel()
	c := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, ClusterMode: true, Lax: true, VendorNode: leaderNode, Dir: rig.TempDir(t), Nodes: 3, Replicas: 1, FeatureGates: "CSIVolumeHealth=false",
		Images: []string{postgres.Image}, Values: append(rig.ReplicasAvoid(home, spare), "failover.mode=enforce"),
	}))
	device, err := c.DeviceOfAll(c.ctx)
	c.must(err)
	c.must(c.InstallCluster(c.ctx, []rig.Device{device}))
	c.must(c.Prove(c.ctx, spare))
	db, err := postgres.StartWith(rig.Context(t, 3*timeout), c.Rig, "db", rig.Require(home, spare), rig.DeclareDetach)
	c.must(err)
	defer db.Stop()
	pod, err := c.AwaitRunning(c.ctx, db.Pod().Name, "")
	c.must(err)

	c = newCluster(t, c.Rig)
	began := time.Now()
	c.loseAPIServer(c.Machine(pod.Spec.NodeName))
	c.wantUninterrupted(db, pod, began)
	c.wantNothingFenced(began)

	// A real failure shows that ha-sidecar was ready to fence this node.
	c = newCluster(t, c.Rig)
	_, err = db.Fail(c.ctx, postgres.PowerOff)
	c.must(err)
	c.verify(db)
}

// loseAPIServer keeps the machine from the API server until Ready has been Unknown for a while, and waits until
// the node is back.
func (c cluster) loseAPIServer(m *rig.Machine) {
	began := time.Now()
	reached := func(step string) {
		c.t.Logf("%s after %.1f s", step, time.Since(began).Seconds())
		c.wantNothingFenced(began)
	}
	c.must(m.BlockAPIServer(c.ctx))
	c.await(m.Name+" is not Ready", func() bool { return !nodestate.Reported(c.Node(m.Name)).Ready() })
	reached("Ready is Unknown")
	rig.Pause(c.ctx, unknownFor)
	reached("the fault ends")
	c.must(m.UnblockAPIServer(c.ctx))
	c.must(c.AwaitHeartbeat(c.ctx, m.Name))
	reached("the kubelet renews its Lease")
	c.must(c.AwaitBack(c.ctx, m.Name))
	reached("the node is Ready and has no taint")
}

// wantUninterrupted checks that the pod still runs the same container, and has acknowledged every commit that
// the client has sent since the instant.
func (c cluster) wantUninterrupted(db *postgres.Database, pod *v1.Pod, since time.Time) {
	// Kubernetes has marked the pod as not ready, so a ready pod has a status that the kubelet wrote after the fault.
	now, err := c.AwaitRunning(c.ctx, pod.Name, "")
	c.must(err)
	if now.Status.ContainerStatuses[0].ContainerID != pod.Status.ContainerStatuses[0].ContainerID {
		c.t.Fatalf("the database was restarted: %+v", now.Status.ContainerStatuses[0])
	}
	c.awaitCommitAfter(db, time.Now())
	var count int
	var longest time.Duration
	commits := db.Commits()
	for i, commit := range commits[1:] {
		previous := commits[i]
		if commit.Sent.Before(since) {
			continue
		}
		if commit.Number != previous.Number+1 {
			c.t.Fatalf("commit %d failed", previous.Number+1)
		}
		count, longest = count+1, max(longest, commit.Acknowledged.Sub(previous.Acknowledged))
	}
	c.t.Logf("all %d commits succeeded, at most %.1f s apart", count, longest.Seconds())
}
