//go:build integration && real

// Package real tests what depends on a kubelet's details, on real ones.
//
// A cluster is expensive, so each test starts one, and its subtests use it in turn. The workloads start on home,
// which fails. A sidecar runs on spare, which is the only other node.
package real

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	home  = "node-1"
	spare = "node-2"
	// timeout bounds the start of a cluster, and each scenario.
	timeout    = 10 * time.Minute
	suspectFor = 5 * time.Second
)

// values returns the chart's values with short timers. Later values win.
func values(more ...string) []string {
	return slices.Concat([]string{
		"failover.mode=enforce", "failover.holdOff=1s", "health.confirmAfter=1s", "health.interval=1s", "nodeMonitor.interval=1s",
		`nodeSelector.kubernetes\.io/hostname=` + spare,
		// A slow machine must not cause a fence or a change of leader.
		"failover.evictDeadline=5m", "leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s",
	}, more)
}

// config completes a configuration. Unless it says otherwise, only the node monitors report health.
func config(cfg rig.Config) rig.Config {
	cfg.Real = true
	if cfg.ClusterMode {
		// The power fence never switches half of the nodes off.
		cfg.Nodes, cfg.Replicas, cfg.Values = 3, cmp.Or(cfg.Replicas, 3), append([]string{"failover.mode=enforce"}, cfg.Values...)
	} else {
		cfg.Nodes, cfg.Replicas, cfg.Values = 2, 1, values(cfg.Values...)
	}
	if cfg.Health == "" {
		cfg.FeatureGates = "CSIVolumeHealth=false"
	}
	cfg.SidecarArgs = append(cfg.SidecarArgs, "--suspect-for="+suspectFor.String(), "--workload-free-moves=100")
	// A node whose kubelet was killed refuses connections, and would fail a minute later by default.
	cfg.Values = append([]string{"failover.reconnectTimeout=5s"}, cfg.Values...)
	// A kubelet reports the volumes in use only with its status, and a mount waits for that.
	cfg.NodeArgs = append(cfg.NodeArgs, "--node-status-update-frequency=2s")
	// A kubelet renews its Lease every 10 s, and has no flag for that.
	cfg.ClusterArgs = slices.Concat([]string{
		"kube-controller-manager=--node-monitor-grace-period=25s", "kube-controller-manager=--node-monitor-period=1s",
		"kube-controller-manager=--attach-detach-reconcile-sync-period=2s",
	}, cfg.ClusterArgs)
	return cfg
}

// cluster is a rig as one test or subtest uses it. Its methods end that test on an error.
type cluster struct {
	*rig.Rig
	t   *testing.T
	ctx context.Context
}

// startCluster starts a cluster that runs beside the other tests' until the test ends.
func startCluster(t *testing.T, cfg rig.Config) cluster {
	t.Helper()
	t.Parallel()
	cfg.Dir = rig.TempDir(t)
	c := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, config(cfg)))
	t.Cleanup(func() { rig.Check(t, rig.CheckExclusive(c.ledger())) })
	return c
}

func newCluster(t *testing.T, r *rig.Rig) cluster { return cluster{r, t, rig.Context(t, timeout)} }

// run runs a scenario as a subtest, and then leaves the cluster without workloads and holds.
func (c cluster) run(name string, scenario func(cluster)) {
	c.t.Run(name, func(t *testing.T) {
		c := newCluster(t, c.Rig)
		defer c.removeWorkloads()
		scenario(c)
	})
}

func (c cluster) removeWorkloads() {
	c.must(c.Client.AppsV1().StatefulSets(rig.Namespace).DeleteCollection(c.ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	attachments, err := c.Client.StorageV1().VolumeAttachments().List(c.ctx, metav1.ListOptions{})
	c.must(err)
	for _, va := range attachments.Items {
		c.await(*va.Spec.Source.PersistentVolumeName+" is detached", func() bool { return c.AttachmentNamed(va.Name) == nil })
	}
	c.awaitRelease()
}

func (c cluster) must(err error) {
	c.t.Helper()
	rig.Must(c.t, err)
}

func (c cluster) await(what string, condition func() bool) {
	c.t.Helper()
	c.MustAwait(c.ctx, c.t, what, condition)
}

func (c cluster) awaitEvent(object, reason, text string) {
	c.t.Helper()
	c.await(object+" has the event "+reason+" with "+text, func() bool { return c.HasEvent(object, reason, text) })
}

func (c cluster) held() bool { return rig.HasTaint(c.Node(home), volume.HoldKey(rig.Driver)) }

// awaitRelease waits until home can run pods again.
func (c cluster) awaitRelease() {
	c.t.Helper()
	c.await(home+" has no taint", func() bool { return len(c.Node(home).Spec.Taints) == 0 })
	c.must(c.AwaitInstalled(c.ctx))
}

// wantStillHeld checks that home is held after its next two heartbeats, which is longer than suspectFor.
func (c cluster) wantStillHeld() {
	c.t.Helper()
	c.must(c.AwaitNodeReady(c.ctx, home))
	c.awaitHeartbeats(2)
	if !c.held() {
		c.t.Fatalf("%s was released too early", home)
	}
}

func (c cluster) awaitHeartbeats(count int) {
	c.t.Helper()
	for range count {
		c.must(c.AwaitHeartbeat(c.ctx, home))
	}
}

// shell runs a script on a node. busybox has the programs that the node lacks.
func (c cluster) shell(node, script string) string {
	c.t.Helper()
	out, err := c.Machine(node).Run(c.ctx, "busybox", "sh", "-ec", script)
	c.must(err)
	return strings.TrimSpace(out)
}

func (c cluster) kubectl(args ...string) string {
	c.t.Helper()
	out, err := c.Cluster.Command(c.ctx, append([]string{"kubectl"}, args...)...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("kubectl %v: %v: %s", args, err, out)
	}
	return string(out)
}

func (c cluster) ledger() []state.Entry {
	c.t.Helper()
	entries, err := c.Driver.Ledger(context.WithoutCancel(c.ctx))
	c.must(err)
	return entries
}
