//go:build integration && real

package real

import (
	"errors"
	"flag"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	outageFor = flag.Duration("outage", time.Minute, "length of the API server's outage")
	busyFor   = flag.Duration("busy", 30*time.Second, "how long the machines are so busy that their Leases come late")
)

const (
	// leaderNode runs the only replica of ha-sidecar, and the vendor's controller.
	leaderNode = "node-3"
	// lateFor is longer than ha-sidecar waits for a silent node, and shorter than Kubernetes waits for any.
	lateFor = 30 * time.Second
	// minorityFor is longer than both.
	minorityFor = time.Minute
)

// Each node has a pod that both fences cover. Kubernetes has its default timers, since a node that it gives up
// has failed by any setting.
func TestFalseAlarmsFenceNothingWithTheQuickestSettings(t *testing.T) {
	t.Parallel()
	c := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, ClusterMode: true, Lax: true, VendorNode: leaderNode, Dir: rig.TempDir(t), Nodes: 3, Replicas: 1, FeatureGates: "CSIVolumeHealth=false",
		Values: append(rig.ReplicasAvoid(home, spare), "failover.mode=enforce", "failover.nodeFailure=5s", "failover.maxSilentNodes=49%"),
	}))
	device, err := c.DeviceOfAll(c.ctx)
	c.must(err)
	c.must(c.InstallCluster(c.ctx, []rig.Device{device}))
	c.must(c.Prove(c.ctx, spare))
	c.startPodOnEachNode()

	began := time.Now()
	// Those that open the circuit breaker come last, so that it hides nothing.
	for _, alarm := range []struct {
		name  string
		raise func(cluster)
	}{
		{"kubelets restart", cluster.restartKubelets},
		{"busy machines", cluster.starveKubelets},
		{"blocked probe", cluster.blockProbe},
		{"API outage", cluster.pauseAPIServer},
		{"leader in the minority", cluster.cutOffMajority},
	} {
		if !t.Run(alarm.name, func(t *testing.T) {
			c := cluster{c.Rig, t, rig.Context(t, timeout+*outageFor+*busyFor)}
			alarm.raise(c)
			c.wantNothingFenced(began)
			c.onEachMachine(func(m *rig.Machine) error { return c.AwaitHeartbeat(c.ctx, m.Name) })
			c.must(c.AwaitInstalled(c.ctx))
			c.wantNothingFenced(began)
		}) {
			return
		}
	}

	// A real failure shows that the fences were armed.
	c = newCluster(t, c.Rig)
	old := c.Pod(rig.Namespace, home+"-0")
	c.must(c.Machine(home).PowerOff(c.ctx))
	_, err = c.AwaitRunning(c.ctx, old.Name, string(old.UID))
	c.must(err)
}

// startPodOnEachNode names each StatefulSet after its node.
func (c cluster) startPodOnEachNode() {
	class, err := c.NewClass(c.ctx, "fenced", rig.DeclareDetach)
	c.must(err)
	c.onEachMachine(func(m *rig.Machine) error {
		if _, err := c.NewClaim(c.ctx, m.Name, class.Name, nil); err != nil {
			return err
		}
		template := v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": m.Name}}, Spec: idlePod(m.Name)}
		template.Spec.Affinity = rig.Prefer(m.Name)
		pod, err := c.RunStatefulSet(c.ctx, m.Name, template)
		if err == nil && pod.Spec.NodeName != m.Name {
			return errors.New(pod.Name + " runs on " + pod.Spec.NodeName)
		}
		return err
	})
}

func (c cluster) onEachMachine(do func(*rig.Machine) error) {
	c.t.Helper()
	var group errgroup.Group
	for _, m := range c.Machines {
		group.Go(func() error { return do(m) })
	}
	c.must(group.Wait())
}

// restartKubelets takes one at a time, so that no limit protects it.
func (c cluster) restartKubelets() {
	for _, m := range c.Machines {
		c.must(c.AwaitHeartbeat(c.ctx, m.Name))
		c.must(m.KillKubelet(c.ctx))
		rig.Pause(c.ctx, lateFor)
		c.must(m.StartKubelet(c.ctx))
	}
}

// starveKubelets delays the Leases of home all the time, and those of the others now and then.
func (c cluster) starveKubelets() {
	end := time.Now().Add(*busyFor)
	c.onEachMachine(func(m *rig.Machine) error {
		for delay := lateFor; ; delay = rig.LeasePeriod + rand.N(lateFor) {
			if m.Name != home {
				rig.Pause(c.ctx, min(time.Until(end), lateFor+rand.N(4*lateFor)))
			}
			if time.Now().After(end) {
				return nil
			}
			if err := c.delayLease(m, delay); err != nil {
				return err
			}
		}
	})
}

// delayLease lets the machine's Lease reach an age.
func (c cluster) delayLease(m *rig.Machine, age time.Duration) error {
	if err := errors.Join(c.AwaitHeartbeat(c.ctx, m.Name), m.PauseKubelet(c.ctx)); err != nil {
		return err
	}
	rig.Pause(c.ctx, age)
	return m.ContinueKubelet(c.ctx)
}

// blockProbe drops what the leader sends to other nodes, as a network policy does. A late node then looks silent.
func (c cluster) blockProbe() {
	for _, node := range []string{home, spare} {
		route := " blackhole " + c.Node(node).Status.Addresses[0].Address
		c.shell(leaderNode, "ip route add"+route)
		defer c.shell(leaderNode, "ip route del"+route)
	}
	c.must(c.delayLease(c.Machine(home), lateFor))
}

func (c cluster) pauseAPIServer() {
	c.must(c.Cluster.SignalAPIServer(syscall.SIGSTOP))
	rig.Pause(c.ctx, *outageFor)
	c.must(c.Cluster.SignalAPIServer(syscall.SIGCONT))
}

// cutOffMajority leaves the leader the API server and all power devices.
func (c cluster) cutOffMajority() {
	c.must(errors.Join(c.Machine(home).Partition(c.ctx), c.Machine(spare).Partition(c.ctx)))
	rig.Pause(c.ctx, minorityFor)
	c.must(errors.Join(c.Machine(home).Reconnect(c.ctx), c.Machine(spare).Reconnect(c.ctx)))
}

// wantNothingFenced checks each version of every Node, attachment and workload.
func (c cluster) wantNothingFenced(since time.Time) {
	c.t.Helper()
	for _, m := range c.Machines {
		if m.LastOff().After(since) {
			c.t.Fatalf("%s was switched off", m.Name)
		}
	}
	for _, change := range c.Observer.Changes() {
		if change.At.After(since) && showsFence(change) {
			c.t.Fatalf("a fence or a move began at %s: %v", change.At.Format(time.TimeOnly), change.New)
		}
	}
}

func showsFence(change rig.Change) bool {
	switch object := change.New.(type) {
	case *v1.Node:
		return rig.HasRecord(object) || rig.HasTaint(object, v1.TaintNodeOutOfService)
	case *storagev1.VolumeAttachment:
		return volume.Fenced(object) || object.DeletionTimestamp != nil
	case *v1.Pod:
		return object.Namespace == rig.Namespace && object.DeletionTimestamp != nil
	}
	return false
}
