//go:build integration && real

package real

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Each of the three machines runs etcd, an API server and a pod with the detach fence.
func TestNoValueOfNodeFailureFencesForLess(t *testing.T) {
	t.Parallel()
	r := rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, ControlPlaneOnNodes: true, ClusterMode: true, Lax: true, WithoutIPMI: true, VendorNode: leaderNode,
		Dir: rig.TempDir(t), Nodes: 3, Replicas: 1, FeatureGates: "CSIVolumeHealth=false",
		Values: append(rig.ReplicasAvoid(home, spare), "failover.mode=enforce", "failover.maxSilentNodes=49%"),
	})
	c := newCluster(t, r)
	c.must(c.InstallCluster(c.ctx, nil))
	c.startPodOnEachNode()

	began := time.Now()
	for _, value := range []string{"38s", "lease", "5s"} {
		silence, err := nodestate.ParseSilence(value)
		c.must(err)
		c.must(c.UpgradeCluster(rig.Context(t, timeout), "failover.nodeFailure="+value))

		// An outage of the control plane comes first, so that the leader is past its hold-off for the others.
		for _, alarm := range []struct {
			name  string
			raise func(cluster)
		}{
			{"etcd stalls", cluster.stallEtcd},
			{"the API servers restart", cluster.restartAPIServers},
			{"load", func(c cluster) { c.must(c.delayLease(c.Machine(home), lateFor)) }},
			{"dropped probes", cluster.dropProbesOfHome},
			{"a shorter outage", func(c cluster) { c.interruptBeforeRenewal(silence - time.Second) }},
		} {
			passed := t.Run(value+"/"+alarm.name, func(t *testing.T) {
				c := newCluster(t, r)
				alarm.raise(c)
				c.onEachMachine(func(m *rig.Machine) error { return c.AwaitHeartbeat(c.ctx, m.Name) })
				c.must(c.AwaitInstalled(c.ctx))
				c.wantNothingFenced(began)
			})
			if !passed {
				return
			}
		}
	}

	// A real failure shows that the fence was armed.
	c = newCluster(t, r)
	old := c.Pod(rig.Namespace, home+"-0")
	c.must(c.Machine(home).PowerOff(c.ctx))
	_, err := c.AwaitRunning(c.ctx, old.Name, string(old.UID))
	c.must(err)
}

// signalOnEachMachine reaches only the machines' own processes, since each machine has its PID namespace.
func (c cluster) signalOnEachMachine(signal, program string) {
	for _, m := range c.Machines {
		c.shell(m.Name, "busybox killall -"+signal+" "+program)
	}
}

// stallEtcd makes all Leases late, and ends before the leaders lose theirs.
func (c cluster) stallEtcd() {
	c.signalOnEachMachine("STOP", "etcd")
	rig.Pause(c.ctx, 7*time.Second)
	c.signalOnEachMachine("CONT", "etcd")
	c.must(c.AwaitControlPlane(c.ctx))
}

// restartAPIServers kills all three at once. Their machines start them again.
func (c cluster) restartAPIServers() {
	c.signalOnEachMachine("KILL", "kube-apiserver")
	c.must(c.AwaitAPIServers(c.ctx))
	c.must(c.AwaitControlPlane(c.ctx))
}

// dropProbesOfHome makes another Lease late meanwhile, because ports are probed only then.
func (c cluster) dropProbesOfHome() {
	address := c.Node(home).Status.Addresses[0].Address
	c.shell(leaderNode, "nft add table ip probes; nft 'add chain ip probes drops { type filter hook forward priority -10; }'; "+
		"nft add rule ip probes drops ip daddr "+address+" tcp dport 10250 drop")
	defer c.shell(leaderNode, "nft delete table ip probes")

	c.must(c.delayLease(c.Machine(spare), lateFor))
}

// interruptBeforeRenewal begins an outage at the worst moment, from which the Lease is late soonest.
func (c cluster) interruptBeforeRenewal(lasts time.Duration) {
	m := c.Machine(home)
	c.must(c.AwaitHeartbeat(c.ctx, home))
	rig.Pause(c.ctx, rig.LeasePeriod-time.Second/2)

	c.must(m.Partition(c.ctx))
	rig.Pause(c.ctx, lasts)
	c.must(m.Reconnect(c.ctx))
}
