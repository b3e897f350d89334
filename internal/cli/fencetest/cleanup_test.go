package fencetest

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/leftovers"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestCleanupDeletesNoOtherVolume(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		wantError(t, w.createRecord(t.Context(), namespace), "")
		w.api.Add(w.newClaim(), &v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "precious", Annotations: map[string]string{volumehelpers.AnnDynamicallyProvisioned: "x", volumehelpers.AnnBoundByController: "yes"}},
			Spec:       v1.PersistentVolumeSpec{ClaimRef: &v1.ObjectReference{Namespace: namespace, Name: w.record.Claim}},
		})
		wantError(t, w.cleanUp(t.Context()), "was not made for the test")
		if w.api.Served("delete", "persistentvolumeclaims") > 0 {
			t.Error("the claim of a user's volume was deleted")
		}
		fakeapi.Edit(w.api, "", "precious", func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef.Name = "db" })
		wantError(t, w.cleanUp(t.Context()), "")
		if w.api.Served("patch", "persistentvolumes") > 0 {
			t.Error("a user's volume was changed")
		}
	})
}

func TestRunningTestIsNotCleanedUp(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		wantError(t, w.createRecord(t.Context(), namespace), "")
		stop := w.startHeartbeat(t.Context())
		err := w.nextRun().cleanUpEarlier(t.Context())
		stop()
		wantError(t, err, leftovers.ErrRunning.Error())
		wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "")
		wantError(t, w.patchRecord(t.Context(), leftovers.RecordKey, ""), "not found")
	})
}

func TestPodThatCannotBeRemovedVetoesNoFence(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		wantError(t, w.createRecord(t.Context(), namespace), "")
		pod := w.newPod(testpod.Writer, &v1.Node{})
		pod.Finalizers = []string{"example.com/stuck"}
		w.api.Add(w.newClaim(), pod)
		wantError(t, w.cleanUp(t.Context()), "the cleanup is unfinished")
		if claim := fakeapi.Get[v1.PersistentVolumeClaim](w.api, namespace, w.record.Claim); len(claim.Annotations) > 0 {
			t.Errorf("the claim keeps %v", claim.Annotations)
		}
	})
}

// The kubelet has restarted, and no longer reports the mount.
func TestNodeWithAStuckMountStaysClosedUntilItIsKnownToBeClean(t *testing.T) {
	for name, clean := range map[string]func(*world){
		"a reboot":        func(w *world) { w.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "second" }) },
		"the user's word": func(w *world) { w.unmounted = true },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			wantError(t, w.createRecord(t.Context(), namespace), "")
			w.record.Node, w.record.Volume, w.record.Attachment, w.record.Closed = "n1", "scratch", "scratch", true
			w.editNode(func(n *v1.Node) {
				n.Spec.Taints, n.Status.NodeInfo.BootID, n.Status.VolumesInUse = []v1.Taint{closedTaint}, "first", []v1.UniqueVolumeName{"scratch"}
			})
			wantError(t, w.stopWriter(t.Context()), "")
			w.editNode(func(n *v1.Node) { n.Status.VolumesInUse = nil })
			wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "--unmounted")
			if len(fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Taints) == 0 {
				t.Error("the node is open under its mount")
			}
			clean(w)
			wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "")
			if len(fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Taints) > 0 {
				t.Errorf("the node stays closed after %s", name)
			}
		})
	}
}
