package provision

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

// A PersistentVolume does not get stuck in Terminating when other controllers remove their finalizers
// concurrently.
func TestProvisioner1217OthersTakeTheirFinalizersOff(t *testing.T) {
	s := inWorld(t)
	s.class()
	others := []string{"external-attacher/other-csi-example-com", "example.com/a", "example.com/b"}
	var stripping errgroup.Group
	var claims []*v1.PersistentVolumeClaim
	for i := range 8 {
		claim := s.claim(fmt.Sprint("-", i))
		claims = append(claims, claim)
		s.bound(claim)
		for _, f := range others {
			s.patchPV(pvName(claim), types.JSONPatchType, fmt.Sprintf(`[{"op":"add","path":"/metadata/finalizers/0","value":%q}]`, f))
		}
	}
	for _, claim := range claims {
		s.deleteClaim(claim)
		stripping.Go(func() error { return s.strip(pvName(claim), others) })
	}
	s.must(stripping.Wait())
	for _, claim := range claims {
		s.gone(claim)
		s.once("DeleteVolume", claim)
	}
}

// strip waits until the PersistentVolume is Released and removes the finalizers one by one, using updates
// that can conflict.
func (s *scene) strip(name string, finalizers []string) error {
	return s.Await(s.ctx, "the finalizers of others are off", func() bool {
		pv, err := s.Client.CoreV1().PersistentVolumes().Get(s.ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return true
		}
		if err != nil || pv.Status.Phase != v1.VolumeReleased {
			return false
		}
		pv.Finalizers = slices.DeleteFunc(pv.Finalizers, func(f string) bool { return f == finalizers[0] })
		if _, err := s.Client.CoreV1().PersistentVolumes().Update(s.ctx, pv, metav1.UpdateOptions{}); err == nil {
			finalizers = finalizers[1:]
		}
		return len(finalizers) == 0
	})
}

// Deleting the PersistentVolume before its claim does not leak the volume.
func TestProvisioner546PersistentVolumeDeletedFirst(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.boundClaim("")
	s.deletePV(pvName(claim))
	s.unprovision(claim)
	s.once("DeleteVolume", claim)
}

// A PersistentVolume that is both Released and Terminating is retried until its volume is deleted.
func TestProvisionerLib42ReleasedAndTerminatingIsFinalised(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.boundClaim("")
	failing := s.fault(simctl.Fault{Method: "DeleteVolume", Volume: volumeID(claim), Code: codes.Internal, Message: "the array says no"})
	s.deleteClaim(claim)
	s.told(pvName(claim), provisioner.ReasonVolumeFailedDelete, "the array says no")
	s.deletePV(pvName(claim))
	if pv := s.pv(pvName(claim)); pv == nil || pv.DeletionTimestamp == nil || pv.Status.Phase != v1.VolumeReleased {
		t.Fatalf("the PersistentVolume is %+v, want it Released and Terminating", pv)
	}
	failing.hits(2)
	failing.clear()
	s.gone(claim)
}

// A user reserves a volume for the next claim of the same name by clearing claimRef.uid, either while
// changing the policy to Delete or while DeleteVolume is failing. The volume must survive until
// kube-controller-manager marks it Available.
func TestVolumeIsKeptForTheNextClaimOfItsName(t *testing.T) {
	s := inWorld(t)
	s.class()
	for i := range 10 {
		claim := s.boundClaim(fmt.Sprint("-", i))
		patch := `{"spec":{"persistentVolumeReclaimPolicy":"Delete","claimRef":{"uid":null,"resourceVersion":null}}}`
		if i%2 == 0 {
			s.patchPV(pvName(claim), types.MergePatchType, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
			s.deleteClaim(claim)
			s.released(claim)
			s.patchPV(pvName(claim), types.MergePatchType, patch)
		} else {
			failing := s.fault(simctl.Fault{Method: "DeleteVolume", Volume: volumeID(claim), Code: codes.Internal})
			s.deleteClaim(claim)
			failing.hits(1)
			failing.clear()
			s.patchPV(pvName(claim), types.MergePatchType, patch)
		}
		s.await("it is Available", func() bool {
			pv := s.pv(pvName(claim))
			if pv == nil {
				t.Fatalf("the volume of claim %d is deleted", i)
			}
			return pv.Status.Phase == v1.VolumeAvailable
		})
		again := s.claim(fmt.Sprint("-", i), func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = pvName(claim) })
		if pv := s.bound(again); pv.Name != pvName(claim) || !s.exists(claim) {
			t.Errorf("bound to %s, and the volume is there: %v", pv.Name, s.exists(claim))
		}
	}
}

// freed returns a deleted claim whose PersistentVolume was made Available while DeleteVolume was failing.
func (s *scene) freed() *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim := s.boundClaim("")
	failing := s.fault(simctl.Fault{Method: "DeleteVolume", Volume: volumeID(claim), Code: codes.Internal})
	s.deleteClaim(claim)
	failing.hits(1)
	s.patchPV(pvName(claim), types.JSONPatchType, `[{"op":"remove","path":"/spec/claimRef"}]`)
	s.await("it is Available", func() bool { return s.pv(pvName(claim)).Status.Phase == v1.VolumeAvailable })
	failing.clear()
	return claim
}

// A user deletes an Available PersistentVolume. Its data may still be needed, so the object stays with an
// event. Changing the policy to Retain removes the object and keeps the volume.
func TestPersistentVolumeDeletedWhileAvailable(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.freed()
	s.deletePV(pvName(claim))
	s.told(pvName(claim), provisioner.ReasonVolumeDeleteRefused, "persistentVolumeReclaimPolicy to Retain")
	s.patchPV(pvName(claim), types.MergePatchType, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	s.await("the PersistentVolume is gone", func() bool { return s.pv(pvName(claim)) == nil })
	if !s.exists(claim) {
		t.Error("its volume is gone")
	}
	s.deleteVolume(volumeID(claim))
}

// The current reclaim policy applies, even if it changed after the release.
func TestProvisionerLib87PolicyChangesAfterTheRelease(t *testing.T) {
	s := inWorld(t)
	s.class(func(c *storagev1.StorageClass) {
		c.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain)
	})
	kept, changed := s.claim("-kept"), s.claim("-changed")
	for _, claim := range []*v1.PersistentVolumeClaim{kept, changed} {
		if pv := s.bound(claim); slices.Contains(pv.Finalizers, provisioner.Finalizer) {
			t.Errorf("a PersistentVolume that is retained has finalizers %v", pv.Finalizers)
		}
		s.deleteClaim(claim)
		s.released(claim)
	}
	s.patchPV(pvName(changed), types.MergePatchType, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	s.gone(changed)
	s.deletePV(pvName(kept))
	s.await("the PersistentVolume that is retained is gone", func() bool { return s.pv(pvName(kept)) == nil })
	s.never("DeleteVolume", kept)
	s.deleteVolume(volumeID(kept))
}

// Removing claimRef from a Released PersistentVolume causes no crash, and the volume can be reused.
func TestProvisionerPull796ReleasedWithoutClaimRef(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.freed()
	again := s.claim("-again", func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = pvName(claim) })
	if pv := s.bound(again); pv.Name != pvName(claim) || !s.exists(claim) {
		t.Errorf("bound to %s, and the volume is there: %v", pv.Name, s.exists(claim))
	}
	s.deleteClaim(again)
	s.gone(claim)
}

// DeleteVolume is retried until it succeeds. NotFound is a failure, because CSI requires OK for a missing
// volume. TestWithFlags covers the retries of CreateVolume.
func TestProvisioner674FailedDeletionGoesOn(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.boundClaim("")
	failing := s.fault(simctl.Fault{Method: "DeleteVolume", Volume: volumeID(claim), Code: codes.NotFound, Times: 4})
	s.deleteClaim(claim)
	failing.hits(4)
	s.gone(claim)
}

// Deletion waits for the VolumeAttachment without a warning, and proceeds as soon as it is gone.
func TestAttachedVolumeIsDeletedOnceDetached(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.claim("")
	pv := s.bound(claim)
	s.attached(pv)
	s.deleteClaim(claim)
	s.told(pv.Name, provisioner.ReasonVolumeDelete, "once it is detached")
	s.never("DeleteVolume", claim)
	s.detach()
	s.await("the VolumeAttachment is gone", func() bool { return s.AttachmentNamed(s.name) == nil })
	detached := time.Now()
	s.gone(claim)
	if took := time.Since(detached); took > 5*time.Second {
		t.Errorf("the volume is deleted %v after it was detached", took)
	}
	s.once("DeleteVolume", claim)
	if e := s.Events(pv.Name, provisioner.ReasonVolumeFailedDelete); len(e) > 0 {
		t.Errorf("a warning: %s", e[0].Message)
	}
}

// A VolumeAttachment is force-deleted while its detach hangs, so no object shows that the volume may be
// attached. Deletion still waits until the driver acknowledges the detach.
func TestVolumeIsDeletedOnceItsDetachIsAcknowledged(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.claim("")
	pv := s.bound(claim)
	s.attached(pv)
	hanging := s.fault(simctl.Fault{Method: "ControllerUnpublishVolume", Volume: volumeID(claim), Hang: true})
	s.detach()
	hanging.hits(1)
	_, err := s.Client.StorageV1().VolumeAttachments().Patch(s.ctx, s.name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	s.must(err)
	s.await("the VolumeAttachment is gone", func() bool { return s.AttachmentNamed(s.name) == nil })
	s.deleteClaim(claim)
	s.told(pv.Name, provisioner.ReasonVolumeDelete, "not certain that it is detached")
	s.never("DeleteVolume", claim)
	hanging.clear()
	s.gone(claim)
	s.once("DeleteVolume", claim)
	if after := s.calls("DeleteVolume", claim)[0].Begun.Sub(s.unpublished(claim)); after < 0 || after > 5*time.Second {
		t.Errorf("the volume is deleted %v after it was detached", after)
	}
}

// unpublished returns when the driver unpublished the claim's volume.
func (s *scene) unpublished(claim *v1.PersistentVolumeClaim) time.Time {
	s.t.Helper()
	ledger, err := s.Driver.Ledger(s.ctx)
	s.must(err)
	at := slices.IndexFunc(ledger, func(e simctl.Entry) bool { return e.Op == state.OpUnpublish && e.Volume == volumeID(claim) })
	if at < 0 {
		s.t.Fatal("the volume was never detached")
	}
	return ledger[at].Time
}

// nodeIn returns a node in a zone, given in the format of zoneOf.
func nodeIn(zone string) string {
	for node, at := range zones {
		if zone == inZone(at["example.com/zone"]) {
			return node
		}
	}
	return "none"
}

// A static PersistentVolume with the Delete policy gets the finalizer and is deleted like a provisioned
// one.
func TestStaticVolumeIsProtectedAndDeleted(t *testing.T) {
	s := inWorld(t)
	id, err := s.Driver.CreateVolume(s.ctx, s.name, 1<<30)
	s.must(err)
	none := ""
	_, err = s.Client.CoreV1().PersistentVolumes().Create(s.ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: s.name},
		Spec: v1.PersistentVolumeSpec{
			Capacity: asked("1Gi"), AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
			ClaimRef:                      &v1.ObjectReference{Namespace: rig.Namespace, Name: s.name},
			PersistentVolumeSource:        v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: rig.Driver, VolumeHandle: id}},
		},
	}, metav1.CreateOptions{})
	s.must(err)
	claim := s.boundClaim("", func(c *v1.PersistentVolumeClaim) { c.Spec.StorageClassName, c.Spec.VolumeName = &none, s.name })
	s.await("it has the finalizer", func() bool { return slices.Contains(s.pv(s.name).Finalizers, provisioner.Finalizer) })
	s.deleteClaim(claim)
	s.await("volume and PersistentVolume are gone", func() bool {
		volumes, err := s.DriverVolumes(s.ctx)
		s.must(err)
		_, there := volumes[s.name]
		return !there && s.pv(s.name) == nil
	})
	if id != state.VolumeID(s.name) {
		t.Errorf("the volume was %s", id)
	}
}
