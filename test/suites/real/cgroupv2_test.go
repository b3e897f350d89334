//go:build integration && real

package real

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/nodehost"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// guestTimeout bounds the whole life of a node in QEMU.
const guestTimeout = 80 * time.Minute

// home runs in QEMU, with only cgroup v2. spare and the control plane run on this machine.
func TestNodeOnCgroupV2(t *testing.T) {
	t.Run("systemd", func(t *testing.T) {
		g := startGuestCluster(t, nodehost.BareHost)
		g.wantOnHost("cat /proc/1/comm", "systemd")

		// systemd now writes the controllers that it wants to the root again.
		g.onHost("systemctl daemon-reload; systemctl set-property --runtime system.slice TasksMax=10000")
		g.runAndFence()

		g.wantOnHost("cat /sys/fs/cgroup/cgroup.subtree_control", "memory pids")
	})

	t.Run("container", func(t *testing.T) {
		g := startGuestCluster(t, nodehost.Container)
		g.wantOnHost("cat /proc/1/cgroup", "0::/localcluster-moved")

		g.runAndFence()

		g.wantOnHost("cat /sys/fs/cgroup/cgroup.subtree_control", "")
		g.wantOnHost("cat /proc/1/cgroup", "0::/")
	})
}

// guestCluster is a cluster whose node home runs on host.
type guestCluster struct {
	cluster
	host *nodehost.Host
	bin  string
}

func startGuestCluster(t *testing.T, shape nodehost.Shape) guestCluster {
	t.Helper()
	t.Parallel()
	root, err := rig.Root()
	rig.Must(t, err)
	ctx, dir, bin := rig.Context(t, guestTimeout), rig.TempDir(t), filepath.Join(root, "bin")

	host := nodehost.New(nodehost.Config{Bin: bin, Dir: dir, Shape: shape})
	t.Cleanup(host.Stop)

	// Periodic work is expensive in the guest, and its heartbeats are late while it is busy.
	cfg := config(rig.Config{Dir: dir, Hosts: map[string]rig.Host{home: host}, Values: []string{"nodeMonitor.interval=5s"}})
	cfg.NodeArgs = append(cfg.NodeArgs, "--node-status-update-frequency=10s")
	cfg.ClusterArgs = append(cfg.ClusterArgs,
		"kube-controller-manager=--node-monitor-grace-period=90s", "kube-apiserver=--default-unreachable-toleration-seconds=3600",
	)

	began := time.Now()
	r := rig.StartTest(ctx, t, cfg)
	info := r.Node(home).Status.NodeInfo
	t.Logf("%s runs kubelet %s and %s on Linux %s after %.0f s", home, info.KubeletVersion, info.ContainerRuntimeVersion, info.KernelVersion, time.Since(began).Seconds())
	return guestCluster{cluster{r, t, ctx}, host, bin}
}

// runAndFence takes home through its life, and ends with its power-off.
func (g guestCluster) runAndFence() {
	g.wantOnHost("findmnt --noheadings --output FSTYPE --types cgroup,cgroup2", "cgroup2")
	g.endAnotherNode()
	g.wantOnHost("cat /sys/fs/cgroup/localcluster/*/kubepods/cgroup.controllers", "cpuset cpu memory pids")

	containerMountsDev(g.cluster)
	g.wantOnHost("find /dev -name termination-log", "")

	g.moveBehindTheFence()

	g.must(g.Machine(home).Freeze(g.ctx))
	g.await(home+" is frozen", func() bool {
		return strings.Contains(g.onHost("cat /sys/fs/cgroup/localcluster/*/cgroup.events"), "frozen 1")
	})

	g.must(g.Machine(home).PowerOff(g.ctx))
	g.wantOnHost("find /sys/fs/cgroup -name 'localcluster*'", "")
}

// endAnotherNode boots a second node in the guest, which fails once it has its cgroup. Its cleanup must leave home's cgroups alone.
func (g guestCluster) endAnotherNode() {
	_, err := g.host.Control(g.ctx, "boot", "node-9", "--root="+filepath.Join(g.bin, "debian"), "--share=/etc:/usr/read-only")
	if err == nil || !strings.Contains(err.Error(), "building the node's filesystem") {
		g.t.Fatalf("the second node must fail at its share, but its result is: %v", err)
	}

	g.wantOnHost("find /sys/fs/cgroup -name '*-node-9'", "")
}

// moveBehindTheFence cuts home off under a writer, which still reaches the storage. It then lets home return.
func (g guestCluster) moveBehindTheFence() {
	// On a slow machine, the guest may count as failed while it starts the pod. It must be fenced only for the partition.
	g.kubectl("annotate", "node", home, volume.AnnotationPaused+"=starting")
	g.awaitFreshHeartbeat()

	// The guest formats the volume in requests of one page, so a small journal saves minutes.
	w := g.startWorkloads("guest", usage{name: "ext4", fsType: "ext4", size: "16Mi"})[0]
	old := *w

	g.awaitFreshHeartbeat()
	began := time.Now()
	g.must(g.Machine(home).Partition(g.ctx))
	old.awaitWrite()

	g.kubectl("annotate", "node", home, volume.AnnotationPaused+"-")
	w.awaitMoved(old.pod)
	g.t.Logf("the pod writes on %s %.0f s after the partition", spare, time.Since(began).Seconds())

	old.wantWritesRefused()
	if !g.held() {
		g.t.Errorf("%s is not held", home)
	}

	g.must(g.Machine(home).Reconnect(g.ctx))
	g.awaitRelease()
	if left := w.leftovers(); left != "" {
		g.t.Errorf("%s was released with this of the volume:\n%s", home, left)
	}

	g.must(rig.CheckExclusive(g.ledger()))
	g.must(state.CheckOneWriter(g.ledger(), w.handle()))
}

// awaitFreshHeartbeat returns when home is Ready, and will stay so for the whole grace period.
func (g guestCluster) awaitFreshHeartbeat() {
	g.t.Helper()
	g.awaitHeartbeats(1)
	g.must(g.AwaitNodeReady(g.ctx, home))
}

// onHost runs a script in the guest, outside the node.
func (g guestCluster) onHost(script string) string {
	g.t.Helper()
	out, err := g.host.Shell(g.ctx, script)
	g.must(err)
	return out
}

func (g guestCluster) wantOnHost(script, want string) {
	g.t.Helper()
	if got := g.onHost(script); got != want {
		g.t.Errorf("%s prints %q, want %q", script, got, want)
	}
}
