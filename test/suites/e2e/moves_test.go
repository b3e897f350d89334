//go:build integration

package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// A second failure of a volume is handled like the first. The test is serial because it breaks paths on a
// node that it has not reserved.
func TestPiraeus7_SecondFailoverOfTheSameVolume(t *testing.T) {
	ctx, w, node := serialTest(t)
	db := w.startDatabase(ctx, t, "piraeus7", node)
	first := db.pod.Spec.NodeName
	db.cordonUntilCleanup(ctx) // the hold ends after 3 s here, and the pod prefers this node
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	second := db.pod.Spec.NodeName
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	for _, node := range []string{first, second} {
		db.await(ctx, "the VolumeAttachment on "+node+" is gone", func() bool { return db.attachment(node) == nil })
	}
}

// On a Ready node, pods are evicted and stopped by the kubelet, not force-deleted. The node is held first,
// so the replacement avoids it despite preferring it.
func TestPiraeusPR16_CSM87_PodOnReadyNodeIsEvicted(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "pr16-asked", node)
	old := db.pod
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "fails on node "+old.Spec.NodeName)
	db.awaitMoved(ctx)
	for _, ch := range w.Observer.Changes() {
		if va, ok := ch.New.(*storagev1.VolumeAttachment); ok && onNode(va, db.pv.Name, old.Spec.NodeName) && volume.Fenced(va) {
			t.Error("a fence was recorded, although the pod went when it was asked to")
		}
		if pod, ok := ch.New.(*v1.Pod); ok && pod.UID == old.UID && pod.DeletionTimestamp != nil && *pod.DeletionGracePeriodSeconds == 0 && pod.Status.Phase == v1.PodRunning {
			t.Error("the pod was force-deleted")
		}
	}
}

// The kubelet stops an evicted pod, so it does not matter what else the pod can write.
func TestPodWithAHostPathIsEvicted(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "host-path", node, addHostPath)
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "")
	db.awaitMoved(ctx)
}

// A generic ephemeral volume goes with its pod. That its claim is gone while it is still attached is no reason
// for a warning.
func TestEphemeralVolumeIsReplacedWithoutAWarning(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "ephemeral", node, func(p *v1.PodTemplateSpec) {
		addVolume(p, "scratch", v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{VolumeClaimTemplate: &v1.PersistentVolumeClaimTemplate{
			Spec: v1.PersistentVolumeClaimSpec{
				AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, StorageClassName: new(rig.Class),
				Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}},
			},
		}}})
	})
	claim := db.pod.Name + "-scratch"
	scratch := &database{world: w, t: t, pod: db.pod, pv: w.VolumeOf(claim)}
	attachment := scratch.attachment(node).Name
	detach := scratch.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	begun := time.Now()
	scratch.breakPath(ctx)
	// Health forgets the broken volume once its claim is gone. The hold then ends, so the node may take the new pod.
	db.awaitReplaced(ctx)
	db.await(ctx, node+" was held for the broken volume", func() bool {
		_, seen := w.Observer.First(begun, func(ch rig.Change) bool {
			n, ok := ch.New.(*v1.Node)
			return ok && n.Name == node && held(n) && strings.Contains(n.Annotations[volume.HoldKey(rig.Driver)], scratch.pv.Name)
		})
		return seen
	})
	if w.VolumeOf(claim).Name == scratch.pv.Name {
		t.Error("the new pod has the old pod's ephemeral volume")
	}
	rig.Must(t, w.Driver.Clear(ctx, detach))
	db.await(ctx, "the move is done", func() bool { return w.HasEvent(node, "FailoverDone", scratch.pv.Name) })
	db.awaitHoldReleased(ctx, node)
	for _, e := range slices.Concat(w.Events(db.pod.Name, "FailoverRefused"), w.Events(attachment, "FailoverRefused")) {
		t.Errorf("%s has the warning: %s", e.InvolvedObject.Name, e.Message)
	}
}

// A pod that is stuck after its eviction is fenced and force-deleted before its VolumeAttachment is
// deleted. The new node attaches the volume in seconds, not after minutes of Multi-Attach errors.
func TestPiraeusPR16_Longhorn2947_StuckPodIsDeletedBeforeItsAttachment(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "longhorn2947", node)
	old := db.pod
	db.hangContainerStop(ctx)
	begun := time.Now()
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	if len(w.Events(old.Name, "ForceDeleted")) == 0 {
		t.Error("no ForceDeleted event")
	}
	at := func(what string, match func(rig.Change) bool) time.Time {
		at, ok := w.Observer.First(begun, match)
		if !ok {
			t.Fatalf("it was never seen that %s", what)
		}
		return at
	}
	signal := at("the pod's status reports the failure", func(ch rig.Change) bool {
		pod, ok := ch.New.(*v1.Pod)
		return ok && pod.UID == old.UID && podhealth.Reports(pod, v1.VolumeHealthInaccessible)
	})
	podGone := at("the old pod is gone", func(ch rig.Change) bool {
		pod, ok := ch.Old.(*v1.Pod)
		return ok && ch.Verb == "deleted" && pod.UID == old.UID
	})
	leaving := at("the old VolumeAttachment is being deleted", func(ch rig.Change) bool {
		va, ok := ch.New.(*storagev1.VolumeAttachment)
		gone, was := ch.Old.(*storagev1.VolumeAttachment)
		return ok && onNode(va, db.pv.Name, old.Spec.NodeName) && va.DeletionTimestamp != nil ||
			was && ch.Verb == "deleted" && onNode(gone, db.pv.Name, old.Spec.NodeName)
	})
	attached := at("the new VolumeAttachment is attached", func(ch rig.Change) bool {
		va, ok := ch.New.(*storagev1.VolumeAttachment)
		return ok && onNode(va, db.pv.Name, db.pod.Spec.NodeName) && va.Status.Attached
	})
	if leaving.Before(podGone) {
		// Events from separate watches can be reordered by a few milliseconds.
		if early := podGone.Sub(leaving); early > 100*time.Millisecond {
			t.Errorf("the VolumeAttachment was deleted %v before the pod was gone", early)
		}
	}
	t.Logf("signal to new attachment: %v", attached.Sub(signal))
}

// A user deletes the VolumeAttachment of a stuck pod, and Kubernetes recreates it because the pod still
// exists. The move still completes.
func TestLonghorn5937_Kubernetes106151_AttachmentRecreatedDuringMove(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "longhorn5937", node)
	db.hangContainerStop(ctx)
	old := db.attachment(db.pod.Spec.NodeName)
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEvicted", "")
	rig.Must(t, w.Client.StorageV1().VolumeAttachments().Delete(ctx, old.Name, withUID(old.UID)))
	db.awaitMoved(ctx)
	db.await(ctx, "the old node's VolumeAttachment is gone for good", func() bool { return db.attachment(old.Spec.NodeName) == nil })
	if _, again := w.Observer.First(old.CreationTimestamp.Time, func(ch rig.Change) bool {
		va, ok := ch.New.(*storagev1.VolumeAttachment)
		return ok && onNode(va, db.pv.Name, old.Spec.NodeName) && va.UID != old.UID
	}); !again {
		t.Error("the VolumeAttachment was not made again, so nothing was tested")
	}
}

// onNode reports whether va attaches pv to node.
func onNode(va *storagev1.VolumeAttachment, pv, node string) bool {
	return va.Spec.NodeName == node && va.Spec.Source.PersistentVolumeName != nil && *va.Spec.Source.PersistentVolumeName == pv
}
