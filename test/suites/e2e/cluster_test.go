//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Helm installs the chart, whose pods then serve two drivers that it knows nothing of.
func TestOneHelmInstallCoversAllDrivers(t *testing.T) {
	t.Parallel()
	w := powerWorld(t, func(cfg *rig.Config) {
		cfg.ByHelm, cfg.Untested = true, true
		cfg.Values = append(cfg.Values, rig.ReplicasAvoid("node-1", "node-2")...)
	})
	t.Run("a pod leaves a node that lost its path", func(t *testing.T) {
		ctx := testContext(t)
		db := w.startOnShare(ctx, t, "lost-path", "node-2")
		w.MustFind(ctx, t, untestedDevices).Want(t, 3, "ha-sidecar cluster", "were lost: 1 of 1", "hung: 0 of 1")
		rig.Must(t, w.ProveDevices(ctx, w.Devices()...))
		w.MustFind(ctx, t, nil).Want(t, 0, "were lost: 1 of 1", "hung: 1 of 1")
		db.leaveLostPath(ctx)
		db.awaitPastMove(ctx, status.LostPath, status.Eviction, "node-2")
	})
	t.Run("a partitioned node writes until it is switched off", w.partitionedNodeIsSwitchedOff)
	t.Run("an uninstall switches nothing off", func(t *testing.T) {
		ctx := testContext(t)
		db, node := w.startOnDisk(ctx, t, "uninstalled", "node-2"), w.NodeNamed("node-2")
		before := w.powerCalls(bmc.ForceOff)
		rig.Must(t, w.Uninstall(ctx))
		rig.Must(t, node.Partition(ctx))
		db.await(ctx, "the node is unreachable, and no replica is left", func() bool {
			return !nodestate.Reported(w.Node(node.Name)).Ready() && len(w.ReplicaPods()) == 0
		})
		rig.Must(t, node.Reconnect(ctx))
		for _, n := range w.Nodes {
			w.awaitClean(ctx, t, n.Name)
		}
		if n := w.powerCalls(bmc.ForceOff) - before; n != 0 {
			t.Errorf("%d machines were switched off", n)
		}
		db.wantNeverMoved(ctx)
	})
}

// There is no power fence here. The second driver is installed while ha-sidecar runs.
func TestClusterModeFollowsTheDrivers(t *testing.T) {
	t.Parallel()
	w := clusterWorld(t, func(cfg *rig.Config) { cfg.TwoDrivers = false })
	t.Run("a pod with a volume from external-provisioner leaves a lost path", func(t *testing.T) {
		ctx := testContext(t)
		rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
		pv, err := w.Provision(ctx, "provisioned")
		rig.Must(t, err)
		w.startOn(ctx, t, pv, "node-1").leaveLostPath(ctx)
	})
	rig.Must(t, w.InstallSecondDriver(testContext(t)))
	t.Run("a driver that is installed later is covered", func(t *testing.T) {
		ctx := testContext(t)
		w.awaitEventOn(ctx, t, rig.SecondDriver, "DriverCovered")
		w.startOnShare(ctx, t, "later", "node-2").leaveLostPath(ctx)
	})
	t.Run("a pod with volumes of both drivers is moved once", w.podOfBothDriversMovesOnce)
	t.Run("a pod stays on a failed node without a power fence", func(t *testing.T) {
		ctx := testContext(t)
		db, node := w.startOnDisk(ctx, t, "unfenced", "node-1"), w.NodeNamed("node-1")
		rig.Must(t, node.Partition(ctx))
		db.awaitReason(ctx, "NoFence")
		rig.Must(t, node.Reconnect(ctx))
		w.awaitClean(ctx, t, node.Name)
		db.wantNeverMoved(ctx)
	})
	t.Run("--drivers leaves the others alone", w.otherDriversAreLeftAlone)
}

func (w *world) podOfBothDriversMovesOnce(t *testing.T) {
	ctx := testContext(t)
	const node = "node-3"
	share, err := w.NewExport(ctx, "both-share")
	rig.Must(t, err)
	db := w.startOnDisk(ctx, t, "both", node, func(p *v1.PodTemplateSpec) {
		addVolume(p, "share", v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: share.Name}})
	})
	w.losePath(ctx, t, share, node)
	db.leaveLostPath(ctx)
}

// The other driver's volume fails first, and the node monitor has reported it before the named driver's volume fails.
func (w *world) otherDriversAreLeftAlone(t *testing.T) {
	ctx := testContext(t)
	w.restartWith(ctx, t, "--drivers="+rig.Driver+",absent.example.com")
	w.awaitEventOn(ctx, t, "absent.example.com", "DriverUnknown")
	const node = "node-1"
	named, other := w.startOnDisk(ctx, t, "named", node), w.startOnShare(ctx, t, "not-named", node)
	w.losePath(ctx, t, other.pv, node)
	other.await(ctx, "the node monitor reports the other driver's volume", func() bool {
		report, err := w.NodeNamed(node).Report(ctx)
		return err == nil && slices.ContainsFunc(report.Volumes, func(v volume.VolumeReport) bool { return v.Condition != nil })
	})
	named.leaveLostPath(ctx)
	other.wantNeverMoved(ctx)
}

// A sidecar replaces external-attacher. The kubelets report health too, so that both programs see every failure.
func TestClusterModeBesideASidecar(t *testing.T) {
	t.Parallel()
	w := powerWorld(t, func(cfg *rig.Config) {
		cfg.Health, cfg.FeatureGates = "", ""
		cfg.Beside = enforceValues(append([]string{"failover.fence=none"}, longLeases...)...)
	})
	ctx := testContext(t)
	w.awaitEventOn(ctx, t, rig.Driver, "DriverCovered")
	rig.Must(t, w.StopUpstream())
	_, err := w.StartBeside(ctx, "--attacher-timeout=5s")
	rig.Must(t, err)
	w.awaitEventOn(ctx, t, rig.Driver, "DriverLeftToSidecar")

	t.Run("each evicts the pods of its own driver", func(t *testing.T) {
		ctx := testContext(t)
		const node = "node-1"
		disk, share := w.startOnDisk(ctx, t, "path-disk", node), w.startOnShare(ctx, t, "path-share", node)
		w.losePath(ctx, t, disk.pv, node)
		share.leaveLostPath(ctx)
		disk.awaitMoved(ctx)
		w.awaitClean(ctx, t, node)
		for _, db := range []*database{disk, share} {
			if db.wantMovedByItsOwner(); len(db.removals()) == 0 {
				t.Errorf("the audit log has no eviction of %s", db.pod.Name)
			}
		}
	})
	t.Run("a dead node with pods of both is switched off once", func(t *testing.T) {
		ctx := rig.Context(t, 2*testTimeout)
		disk, share := w.startOnDisk(ctx, t, "dead-disk", "node-2"), w.startOnShare(ctx, t, "dead-share", "node-2")
		w.fail(ctx, t, (*rig.Node).Hang, disk, share).awaitEnd(ctx)
		disk.wantMovedByItsOwner()
		share.wantMovedByItsOwner()
	})
	t.Run("the power fence serves a sidecar that has no fence", func(t *testing.T) {
		ctx := rig.Context(t, 2*testTimeout)
		disk := w.startOnDisk(ctx, t, "served", "node-3")
		w.fail(ctx, t, (*rig.Node).Partition, disk).awaitEnd(ctx)
		disk.wantMovedByItsOwner()
	})
}

// wantMovedByItsOwner checks that only the sidecar has removed a pod of its driver, and only `cluster` any other.
func (db *database) wantMovedByItsOwner() {
	db.t.Helper()
	db.wantMovedOnce()
	for _, q := range db.removals() {
		if bySidecar := strings.HasSuffix(q.User, ":beside-ha-sidecar"); bySidecar != (db.pv.Spec.CSI.Driver == rig.Driver) {
			db.t.Errorf("%s asked %s %s", q.User, q.Verb, q.URI)
		}
	}
}
