//go:build integration

package e2e

import (
	"context"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The user has turned requireProof off, and tests the devices only at the end. So a wrong entry is used too.
func TestPowerFence(t *testing.T) {
	t.Parallel()
	w := powerWorld(t, func(cfg *rig.Config) { cfg.AcceptUntested = true })
	t.Run("a hung node is switched off, and comes back", w.hungNodeIsSwitchedOff)
	t.Run("a wrong mapping stops all fencing until the ConfigMap is deleted", w.wrongMappingStopsFencing)
	t.Run("the password is nowhere to be read", w.passwordIsKept)
	t.Run("a machine that the cloud reports off is not switched", w.machineThatIsOffIsNotSwitched)
	t.Run("the roles grant only what is used", w.permissionsAreUsed)
	t.Run("status finds broken set-ups", w.clusterSetUpsAreFound)
}

func (w *world) hungNodeIsSwitchedOff(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-3"
	disk, share := w.startOnDisk(ctx, t, "hung-disk", node), w.startOnShare(ctx, t, "hung-share", node)
	w.MustFind(ctx, t, unproven, "pod/"+disk.pod.Name).Want(t, 3, "If the machine hung: unproven (power fence)")
	w.fail(ctx, t, (*rig.Node).Hang, disk, share).awaitEnd(ctx)
	disk.awaitPastMove(ctx, status.DeadNode, status.PowerFence, node)
	for _, reason := range []string{"PowerSwitchingOff", "PowerSwitchedOff", "PowerSwitchedOn", "PowerFenceEnded"} {
		w.awaitEventOn(ctx, t, node, reason)
	}
	w.startOnDisk(ctx, t, "after-the-boot", node)
}

func (w *world) partitionedNodeIsSwitchedOff(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	const node = "node-1"
	disk, share := w.startOnDisk(ctx, t, "cut-off-disk", node), w.startOnShare(ctx, t, "cut-off-share", node)
	release := w.hold(t, node, bmc.ForceOff)
	f := w.fail(ctx, t, (*rig.Node).Partition, disk, share)
	f.awaitCall(ctx, bmc.ForceOff, 1)
	for _, db := range f.dbs {
		db.awaitWriteAfter(ctx, time.Now())
		db.wantNeverMoved(ctx)
	}
	release()
	f.awaitEnd(ctx)
}

// awaitWriteAfter waits for a line that was written after a time.
func (db *database) awaitWriteAfter(ctx context.Context, at time.Time) {
	db.t.Helper()
	db.await(ctx, db.name+" goes on writing", func() bool {
		lines, err := db.Lines(db.name)
		return err == nil && len(lines) > 0 && lines[len(lines)-1].Nanos > at.UnixNano()
	})
}

// node-1 is mapped to a machine outside the cluster. Nothing could keep its pod from being started a second time, so
// the test cordons the other nodes.
func (w *world) wrongMappingStopsFencing(t *testing.T) {
	ctx := rig.Context(t, 4*testTimeout)
	spare, devices, changed := &bmc.Spare{}, w.Devices(), time.Now()
	w.Redfish.Add("spare", spare)
	devices[0] = w.Device("node-1", "spare")
	rig.Must(t, w.WritePowerFile(devices...))
	db := w.startOnShare(ctx, t, "mismapped", "node-1")
	w.awaitCalls(ctx, t, "spare", bmc.Read, 1, changed)

	release := w.hold(t, "spare", bmc.ForceOff)
	f := w.fail(ctx, t, (*rig.Node).Partition, db)
	w.awaitCalls(ctx, t, "spare", bmc.ForceOff, 1, changed)
	db.cordon(ctx, "node-2", true)
	db.cordon(ctx, "node-3", true)
	release()
	f.awaitTaint(ctx)
	rig.Must(t, w.NodeNamed("node-1").Reconnect(ctx))
	w.awaitEventOn(ctx, t, "node-1", "PowerFencingStopped")
	w.awaitClean(ctx, t, "node-1")
	db.await(ctx, "the other machine is on again", spare.IsOn)
	db.awaitReplaced(ctx)
	db.cordon(ctx, "node-2", false)
	db.cordon(ctx, "node-3", false)

	// The stop outlasts the leader and a correction of the file.
	rig.Must(t, w.WritePowerFile(w.Devices()...))
	w.restartWith(ctx, t)
	next := w.startOnDisk(ctx, t, "while-stopped", "node-2")
	f = w.fail(ctx, t, (*rig.Node).Hang, next)
	next.awaitReason(ctx, "NoPowerFence")
	watchFor(ctx, t, decisionTime)
	if calls := w.Redfish.Arrivals("node-2", bmc.ForceOff); len(calls) > 0 {
		t.Fatalf("node-2 was switched off at %v", calls)
	}
	rig.Must(t, w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).Delete(ctx, "ha-sidecar-power-stopped", metav1.DeleteOptions{}))
	f.awaitEnd(ctx)
}

func (w *world) machineThatIsOffIsNotSwitched(t *testing.T) {
	ctx := testContext(t)
	db, node := w.startOnDisk(ctx, t, "shut-down", "node-3"), w.NodeNamed("node-3")
	before := w.powerCalls(bmc.ForceOff) + w.powerCalls(bmc.On)
	rig.Must(t, node.SwitchOff(ctx))
	w.declareOff(ctx, t, node.Name)
	db.awaitMoved(ctx)
	if n := w.powerCalls(bmc.ForceOff) + w.powerCalls(bmc.On) - before; n != 0 {
		t.Errorf("machines were switched %d times", n)
	}
	rig.Must(t, node.SwitchOn(ctx))
	rig.Must(t, w.Taint(ctx, node.Name, cloudapi.TaintNodeShutdown, false))
	w.awaitClean(ctx, t, node.Name)
}

// Closing the world checks that no request was refused. The earlier subtests have used the power fence.
func (w *world) permissionsAreUsed(t *testing.T) {
	ctx := testContext(t)
	w.startOnDisk(ctx, t, "evicted", "node-1").leaveLostPath(ctx)
	unused, err := w.UnusedPermissions()
	rig.Must(t, err)
	rare := []string{
		"get pods", "list events", // for a pod that waits for a mount, or whose kubelet reports on its volume
		"get persistentvolumes", // for one that is not in the cache yet
		"update configmaps",     // for the second power-off
		"patch pods",            // for a pod that Kubernetes would give a second writer
		"get services",          // for a webhook that fails closed
		// for a class that declares the network fence
		"list csiaddonsnodes", "list networkfenceclasses",
		"list networkfences", "create networkfences", "patch networkfences", "delete networkfences",
	}
	if unused = slices.DeleteFunc(unused, func(p string) bool { return slices.Contains(rare, p) }); len(unused) > 0 {
		t.Errorf("these permissions were never used: %q", unused)
	}
}

func TestPowerFenceOutlivesItsLeader(t *testing.T) {
	t.Parallel()
	w := powerWorld(t, func(cfg *rig.Config) {
		cfg.Replicas, cfg.Values = 0, append(cfg.Values, shortLeases...)
	})
	for i, tc := range []struct {
		name string
		// held does not complete before the next leader leads.
		held bmc.Action
		// before returns when the leader is to be killed, and after when the held requests may proceed.
		before, after func(context.Context, *powerFailure)
	}{
		{
			name: "killed-during-off", held: bmc.ForceOff,
			before: func(ctx context.Context, f *powerFailure) { f.awaitCall(ctx, bmc.ForceOff, 1) },
			after: func(ctx context.Context, f *powerFailure) {
				f.offs++
				f.awaitCall(ctx, bmc.ForceOff, 2)
				f.dbs[0].wantNeverMoved(ctx)
			},
		},
		{name: "killed-after-the-taint", held: bmc.On, before: func(ctx context.Context, f *powerFailure) { f.awaitTaint(ctx) }},
		{name: "killed-during-on", held: bmc.On, before: func(ctx context.Context, f *powerFailure) { f.awaitCall(ctx, bmc.On, 1) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ctx := rig.Context(t, 3*testTimeout)
			leader := w.startReplica(ctx, t)
			w.awaitLeader(ctx, t, leader)
			standby, db := w.startReplica(ctx, t), w.startOnDisk(ctx, t, tc.name, w.Nodes[i].Name)
			release := w.hold(t, w.Nodes[i].Name, tc.held)
			f := w.fail(ctx, t, (*rig.Node).Partition, db)
			tc.before(ctx, f)
			leader.Kill()
			w.awaitLeader(ctx, t, standby)
			if tc.after != nil {
				tc.after(ctx, f)
			}
			release()
			f.awaitEnd(ctx)
		})
	}
	t.Run("a leader on the failed node leaves the fence to a standby", func(t *testing.T) {
		ctx := rig.Context(t, 3*testTimeout)
		leader, err := w.StartClusterReplicaOn(ctx, "node-1")
		rig.Must(t, err)
		w.awaitLeader(ctx, t, leader)
		standby, db := w.startReplica(ctx, t), w.startOnDisk(ctx, t, "with-the-leader", "node-1")
		release := w.hold(t, "node-1", bmc.ForceOff)
		f := w.fail(ctx, t, (*rig.Node).Partition, db)
		f.awaitCall(ctx, bmc.ForceOff, 1)
		if !leader.Exited() || !standby.Leads() {
			t.Error("the leader switches its own node off")
		}
		release()
		f.awaitEnd(ctx)
	})
}
