//go:build integration

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// storageTimeout limits a test that has a storageWorld.
const storageTimeout = 10 * testTimeout

// storageWorld has a fence for rig.Class, which has the parameters. Without asCluster, it is the sidecar's unpublish.
func storageWorld(t *testing.T, parameters map[string]string, changes ...func(*rig.Config)) (context.Context, *world) {
	t.Helper()
	t.Parallel()
	var clusterMode bool
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.Replicas, cfg.Health, cfg.FeatureGates = 1, "none", "CSIVolumeHealth=false"
		cfg.Values, cfg.NodeArgs = enforceValues(longLeases...), []string{"--lease-duration=16s"}
		cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--node-monitor-grace-period=16s")
		for _, change := range changes {
			change(cfg)
		}
		clusterMode = cfg.ClusterMode
	})
	ctx := rig.Context(t, storageTimeout)
	if clusterMode {
		rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
	}
	_, err := w.NewClass(ctx, rig.Class, func(class *storagev1.StorageClass) { class.Parameters = parameters })
	rig.Must(t, err)
	return ctx, w
}

// asCluster runs `ha-sidecar cluster` with a fence for rig.Class. It must be the first change.
func asCluster(kind classfence.Kind) func(*rig.Config) {
	return func(cfg *rig.Config) {
		cfg.ClusterMode, cfg.Lax = true, kind == classfence.Detach
		cfg.Values = slices.Concat(quickValues, longLeases,
			[]string{"failover.mode=enforce", "failover.maxFailingNodes=100%", "nodeMonitor.interval=2s", "cluster.fences." + rig.Class + "=" + string(kind)})
		cfg.SidecarArgs = []string{"--lease-grace=3s", "--suspect-for=" + suspectFor.String()}
	}
}

// byHelm runs the leader as a pod on node-3. fence test needs that pod.
func byHelm(cfg *rig.Config) {
	cfg.ByHelm, cfg.Values = true, append(cfg.Values, rig.ReplicasAvoid("node-1", "node-2")...)
}

// untested leaves it to the test to get a pass for its fence.
func untested(cfg *rig.Config) { cfg.Untested = true }

func withValues(values ...string) func(*rig.Config) {
	return func(cfg *rig.Config) { cfg.Values = append(cfg.Values, values...) }
}

// inBothModes runs a test behind the detach fence of `ha-sidecar cluster`, and behind the sidecar's unpublish.
func inBothModes(t *testing.T, test func(t *testing.T, mode func(*rig.Config))) {
	t.Parallel()
	t.Run("cluster", func(t *testing.T) { test(t, asCluster(classfence.Detach)) })
	t.Run("sidecar", func(t *testing.T) { test(t, func(*rig.Config) {}) })
}

// newClaim provisions a volume that stays until the world ends.
func (w *world) newClaim(ctx context.Context, t *testing.T, name string, modes ...v1.PersistentVolumeAccessMode) *database {
	t.Helper()
	pv, err := w.Provision(ctx, name, modes...)
	rig.Must(t, err)
	return &database{world: w, t: t, name: name, pv: pv}
}

// runOn starts the database, and waits until it writes on the node.
func (db *database) runOn(ctx context.Context, node string, changes ...func(*v1.PodTemplateSpec)) *database {
	db.t.Helper()
	return db.startOn(ctx, db.t, db.pv, node, changes...)
}

// bindWriter creates a writer on a node, past the scheduler and so past every NoSchedule taint.
func (db *database) bindWriter(ctx context.Context, node string, owners ...metav1.OwnerReference) {
	db.t.Helper()
	spec := db.template("", writeSlowlyTo("log"), pinTo(node)).Spec
	spec.NodeName, spec.TerminationGracePeriodSeconds = node, new(int64(0))
	pod, err := db.Client.CoreV1().Pods(rig.Namespace).Create(ctx, &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: db.name + "-on-" + node, OwnerReferences: owners}, Spec: spec,
	}, metav1.CreateOptions{})
	rig.Must(db.t, err)
	db.pod, db.uids = pod, append(db.uids, string(pod.UID))
}

// wantCutOff requires that the first pod, which still runs on node-1, cannot write beside its successor.
func (db *database) wantCutOff(ctx context.Context) {
	db.t.Helper()
	logs, err := filepath.Glob(db.NodeNamed("node-1").ContainerLogs(db.uids[0]))
	if len(logs) != 1 {
		db.t.Fatalf("the first pod of %s has the logs %v: %v", db.name, logs, err)
	}
	db.await(ctx, "the first pod of "+db.name+" is refused", func() bool {
		log, err := os.ReadFile(logs[0])
		rig.Must(db.t, err)
		db.wantIntact()
		_, refused := rig.ParseSynced(log)
		return refused
	})
}

// wantIntact requires that the volume has every synced line, and never had two writers.
func (db *database) wantIntact() {
	db.t.Helper()
	if _, err := db.CheckVolume(db.name, db.uids...); err != nil {
		db.t.Fatalf("volume %s: %v", db.name, err)
	}
}

// awaitDecision waits until the pod stays for the reason, or until its successor writes.
func (db *database) awaitDecision(ctx context.Context, reason string) {
	db.t.Helper()
	deleted := func() bool { return len(db.deletions(db.pod.Name)) > 0 }
	db.await(ctx, db.name+" is moved, or stays for the reason "+reason, func() bool {
		return deleted() || db.hasPodEvent("FailoverRefused", reason) || db.hasPodEvent("FailoverDelayed", reason)
	})
	if deleted() {
		db.awaitMoved(ctx)
	}
}

// fenceTest cordons a node, and tests the fence of rig.Class there.
func (w *world) fenceTest(ctx context.Context, t *testing.T, node string, args ...string) rig.Screen {
	t.Helper()
	rig.Check(t, w.Cordon(ctx, node, true))
	return w.runPlugin(ctx, t, append([]string{"fence", "test", rig.Class, "--node=" + node}, args...)...)
}

// powerCycle also ends the node's mounts, unlike reboot.
func (w *world) powerCycle(ctx context.Context, t *testing.T, node string) {
	t.Helper()
	rig.Must(t, w.NodeNamed(node).SwitchOff(ctx))
	rig.Must(t, w.NodeNamed(node).SwitchOn(ctx))
}
