//go:build integration

package resize

import (
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// This test needs no upstream program: it writes the VolumeSnapshotContent as snapshot-controller does.
func TestVolumeGrowsAndGetsASnapshot(t *testing.T) {
	w := startWorld(t, rig.Config{})
	w.must(w.SnapshotCRDs(w.ctx))
	w.must(w.NewSnapshotClass(w.ctx, rig.SingleSnapshot, class, "Delete", nil), w.StartSidecars(w.ctx, 1))
	volume := w.provision("data", nil)
	w.must(w.RequestSize(w.ctx, "data", grownSize))
	w.must(w.AwaitResized(w.ctx, "data"))

	contents := w.Contents(rig.SingleSnapshot)
	content, err := contents.Create(w.ctx, &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotContent",
		"metadata": map[string]any{"name": "data", "finalizers": []any{"snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"}},
		"spec": map[string]any{
			"driver": rig.Driver, "deletionPolicy": "Delete", "volumeSnapshotClassName": class, "source": map[string]any{"volumeHandle": volume},
			"volumeSnapshotRef": map[string]any{"namespace": rig.Namespace, "name": "data", "uid": "5b0e3c1a-7d42-4f6b-9a18-c2e4d6f80a13"},
		},
	}}, metav1.CreateOptions{})
	w.must(err)
	w.await("the content is ready", func() bool {
		content, err = contents.Get(w.ctx, "data", metav1.GetOptions{})
		return rig.ReadyToUse(content)
	})
	handle, _, _ := unstructured.NestedString(content.Object, "status", "snapshotHandle")
	if taken := w.driverSnapshots(); len(taken) != 1 || taken[0].ID != handle || taken[0].Size != grownSize {
		t.Errorf("the content has the status %v, and the driver has %+v", content.Object["status"], taken)
	}

	beingDeleted := []byte(`{"metadata":{"annotations":{"snapshot.storage.kubernetes.io/volumesnapshot-being-deleted":"yes"}}}`)
	_, err = contents.Patch(w.ctx, "data", types.MergePatchType, beingDeleted, metav1.PatchOptions{})
	w.must(err, contents.Delete(w.ctx, "data", metav1.DeleteOptions{}))
	w.await("the content and the snapshot are gone", func() bool {
		left, err := contents.List(w.ctx, metav1.ListOptions{})
		return err == nil && len(left.Items) == 0 && len(w.driverSnapshots()) == 0
	})
}

func (w *world) driverSnapshots() []simctl.Snapshot {
	w.t.Helper()
	snapshots, err := w.Driver.Snapshots(w.ctx)
	w.must(err)
	return snapshots
}

func TestFlows(t *testing.T) {
	w := startWorld(t, rig.Config{})
	w.startSnapshotController()
	w.must(w.NewAttributesClass(w.ctx, class), w.StartSidecars(w.ctx, 1))
	w.run("a node finishes the expansion", nodeFinishesExpansion)
	w.run("a refused request is lowered", refusedRequestIsLowered)
	w.run("a modification waits for its class", modificationWaitsForClass)
	w.run("a slow snapshot is restored", slowSnapshotIsRestored)
	w.run("a group snapshot is restored", groupSnapshotIsRestored)
	w.run("upstream takes over and gives back", upstreamTakesOverAndGivesBack)
}

func nodeFinishesExpansion(w *world) {
	const claim = "on-node"
	_, err := w.NewClass(w.ctx, claim, rig.Expandable(true))
	w.must(err)
	w.provision(claim, func(c *v1.PersistentVolumeClaim) { c.Spec.StorageClassName = new(claim) })
	w.must(w.RequestSize(w.ctx, claim, grownSize))
	w.await(claim+" waits for a node", func() bool { return rig.WaitsForNode(w.Claim(rig.Namespace, claim)) })
	w.awaitEvent(claim, "FileSystemResizeRequired", "")
	status := w.Claim(rig.Namespace, claim).Status
	if status.Capacity.Storage().Value() == grownSize || status.AllocatedResourceStatuses[v1.ResourceStorage] != v1.PersistentVolumeClaimNodeResizePending {
		w.t.Errorf("before the node has expanded, the status is %v", &status)
	}
	w.must(w.FinishNodeExpansion(w.ctx, claim, grownSize))
	w.must(w.AwaitResized(w.ctx, claim))
}

// awaitEarlierReconciles sends another claim through the resizer's queue. A reconcile that is left from a binding could
// read a new request before its event arrives, and that event would then repeat a refused call.
func (w *world) awaitEarlierReconciles() {
	w.t.Helper()
	const claim = "last-in-queue"
	w.provision(claim, nil)
	w.must(w.RequestSize(w.ctx, claim, grownSize))
	w.must(w.AwaitResized(w.ctx, claim))
}

func refusedRequestIsLowered(w *world) {
	const claim = "lowered"
	volume := w.provision(claim, nil)
	w.awaitEarlierReconciles()
	tooLarge := w.inject(simctl.Fault{Method: "ControllerExpandVolume", Volume: volume, Code: codes.OutOfRange, Message: "at most 2 GiB", Times: 1})
	w.must(w.RequestSize(w.ctx, claim, 100*grownSize))
	w.awaitHit(tooLarge)
	w.awaitEvent(claim, "VolumeResizeFailed", "at most 2 GiB")
	w.await("the request is infeasible", func() bool {
		return w.Claim(rig.Namespace, claim).Status.AllocatedResourceStatuses[v1.ResourceStorage] == v1.PersistentVolumeClaimControllerResizeInfeasible
	})
	w.must(w.RequestSize(w.ctx, claim, grownSize))
	w.must(w.AwaitResized(w.ctx, claim))
	w.awaitEvent(claim, "VolumeResizeSuccessful", "")
	if calls := w.calls("ControllerExpandVolume", volume); len(calls) != 2 || w.Claim(rig.Namespace, claim).Status.Capacity.Storage().Value() != grownSize {
		w.t.Errorf("want one call for each request, and the lower size; the calls are %+v", calls)
	}
}

func modificationWaitsForClass(w *world) {
	const claim, late = "modified", "late"
	w.provision(claim, nil)
	w.must(w.RequestAttributes(w.ctx, claim, late))
	w.await("the modification is pending", func() bool {
		status := w.Claim(rig.Namespace, claim).Status.ModifyVolumeStatus
		return status != nil && status.Status == v1.PersistentVolumeClaimModifyVolumePending
	})
	w.must(w.NewAttributesClass(w.ctx, late))
	w.must(w.AwaitResized(w.ctx, claim))
	w.awaitEvent(claim, "VolumeModifySuccessful", "")
}

func slowSnapshotIsRestored(w *world) {
	const name = "slow"
	volume := w.provision(name, nil)
	w.must(w.NewSnapshotClass(w.ctx, rig.SingleSnapshot, name, "Delete", map[string]any{"readyAfter": "2", "upload": "succeeds"}))
	w.must(w.RequestSnapshot(w.ctx, rig.SingleSnapshot, name, name, name))
	w.must(w.AwaitSnapshot(w.ctx, rig.SingleSnapshot, name))
	if calls := w.calls("CreateSnapshot", volume); len(calls) < 3 {
		w.t.Errorf("CreateSnapshot was not used to poll: %+v", calls)
	}
	if restored := w.restore(name); restored != volume {
		w.t.Errorf("the restored claim is a copy of %s, want %s", restored, volume)
	}
	w.deleteSnapshots(rig.SingleSnapshot, name)
}

func groupSnapshotIsRestored(w *world) {
	const group = "group"
	want := []string{w.provision("group-data", rig.InGroup(group)), w.provision("group-log", rig.InGroup(group))}
	w.snapshot(rig.GroupSnapshot, group)
	var members *unstructured.UnstructuredList
	w.await("each claim has a VolumeSnapshot", func() bool {
		var err error
		members, err = w.Snapshots(rig.SingleSnapshot).List(w.ctx, metav1.ListOptions{})
		return err == nil && len(members.Items) == len(want)
	})
	var got []string
	for _, member := range members.Items {
		w.must(w.AwaitSnapshot(w.ctx, rig.SingleSnapshot, member.GetName()))
		got = append(got, w.restore(member.GetName()))
	}
	if !sets.New(got...).Equal(sets.New(want...)) {
		w.t.Errorf("the restored claims are copies of %v, want %v", got, want)
	}
	w.deleteSnapshots(rig.GroupSnapshot, group)
	for _, call := range w.calls("DeleteSnapshot", "") {
		if call.Code != codes.OK.String() {
			w.t.Errorf("a member was deleted by itself: %+v", call)
		}
	}
}

// restore provisions a claim from a VolumeSnapshot, and returns the volume that the driver took that snapshot of.
func (w *world) restore(snapshot string) (volume string) {
	w.t.Helper()
	claim := "from-" + snapshot
	w.provision(claim, rig.FromSnapshot(snapshot))
	volumes, err := w.DriverVolumes(w.ctx)
	w.must(err)
	for _, taken := range w.driverSnapshots() {
		if taken.ID == volumes[w.VolumeOf(claim).Name].Source.Snapshot {
			return taken.Volume
		}
	}
	return ""
}
