//go:build integration && real

package real

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The entries of home and spare are swapped. The user tests only spare, ignores the failure and enforces.
// Even with requireProof off, the untested entry of home is then not used.
func TestFailedPowerTestKeepsSwappedMachinesOn(t *testing.T) {
	c := startCluster(t, rig.Config{
		ClusterMode: true, AcceptUntested: true, Replicas: 1, Images: []string{postgres.Image}, Values: append(rig.ReplicasAvoid(home, spare), "failover.mode=observe"),
	})
	devices := c.IPMIDevices()
	devices[0].Node, devices[1].Node = spare, home
	c.must(c.InstallCluster(c.ctx, devices))
	boot := c.Machine(home).BootID()
	if out, err := c.powerTest(spare); err == nil || !strings.Contains(out, "ANOTHER machine") {
		t.Fatalf("the power test did not find the wrong entry: %v", err)
	}
	c.await(home+" has booted again", func() bool { return c.Machine(home).BootID() != boot })
	c.awaitRelease()

	c = newCluster(t, c.Rig)
	tested := time.Now()
	c.must(c.UpgradeCluster(c.ctx, "failover.mode=enforce"))
	db := c.startPostgres("db")
	pod := db.Pod()
	if pod.Spec.NodeName != home {
		t.Fatalf("the database is on %s, want %s", pod.Spec.NodeName, home)
	}
	c.must(c.Machine(home).Partition(c.ctx))
	c.awaitEvent(pod.Name, "FailoverRefused", "power test")
	_, err := c.AwaitStatus(c.ctx, "the failed test", func(s status.Status) bool {
		return slices.Contains(rig.Findings(s), "PowerTestFailed") && len(s.Pods) == 1
	})
	c.must(err)
	c.status("-o=wide").Want(t, 3, "Down now: 1 pod", "failed its power test", "If the machine hung: 0 of 1")

	// These commits take at least 30 s, in which a fence would have ended.
	first, last, _ := db.CommitsOf(pod)
	c.must(db.AwaitCommits(c.ctx, last.Number-first.Number+1500))
	if rig.HasTaint(c.Node(home), v1.TaintNodeOutOfService) {
		t.Errorf("%s is tainted out-of-service while it writes", home)
	}
	c.must(c.Machine(home).Reconnect(c.ctx))
	c.awaitRelease()
	c.verify(db)
	if db.Pod().UID != pod.UID {
		t.Error("the database's pod was replaced")
	}
	for _, m := range c.Machines {
		if m.LastOff().After(tested) {
			t.Errorf("%s was switched off", m.Name)
		}
	}
}

// powerTest tests a node's entry as the manual says, and returns what the command has printed.
func (c cluster) powerTest(node string) (string, error) {
	c.t.Helper()
	out, err := c.PowerTest(c.ctx, node)
	c.t.Logf("power test %s:\n%s", node, out)
	return out, err
}
