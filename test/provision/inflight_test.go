package provision

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// CreateVolume takes effect but times out twice, and the claim is deleted meanwhile. The call is replayed
// until its outcome is known. The unused volume is then deleted regardless of the reclaim policy.
func TestProvisioner131_TimedOutCreateIsReplayedAndDeleted(t *testing.T) {
	for _, policy := range []v1.PersistentVolumeReclaimPolicy{v1.PersistentVolumeReclaimDelete, v1.PersistentVolumeReclaimRetain} {
		t.Run(string(policy), func(t *testing.T) {
			s := parallelTest(t)
			s.policy = &policy
			claim := s.delayedClaim("")
			slow := s.failCreate(claim, simctl.Fault{Hang: true, Effect: true, Times: 2})
			s.selectNode(claim, "node-1")
			s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "DeadlineExceeded")
			s.deleteClaim(claim)
			s.awaitClaimGone(claim)
			if !s.volumeExists(claim) {
				t.Error("the volume is gone before the outcome of CreateVolume is known")
			}
			slow.awaitHits(2)
			s.await("the volume is deleted", func() bool { return !s.volumeExists(claim) })
			s.awaitVolumeGone(claim)
			if n := s.wantSameRequests(claim); n != 3 {
				t.Errorf("%d CreateVolume, want two that time out and one that does not", n)
			}
			s.wantOneCall("DeleteVolume", claim)
		})
	}
}

// An uncertain CreateVolume is replayed and the claim is bound, even after the class is deleted and the
// selected node is removed.
func TestReplayNeedsNeitherClassNorNode(t *testing.T) {
	s := parallelTest(t)
	claim := s.delayedClaim("")
	f := s.failCreate(claim, simctl.Fault{Code: codes.Unavailable, Effect: true})
	s.selectNode(claim, "node-3")
	f.awaitHits(1)
	s.must(s.Client.StorageV1().StorageClasses().Delete(s.ctx, *claim.Spec.StorageClassName, metav1.DeleteOptions{}))
	s.patchClaim(claim, map[string]any{"metadata": map[string]any{"annotations": map[string]any{provisioner.AnnotationSelectedNode: nil}}})
	f.awaitHits(3)
	f.clear()
	pv := s.awaitBound(claim)
	if zoneOf(pv) != inZone("c") || pv.Spec.StorageClassName != *claim.Spec.StorageClassName || pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete {
		t.Errorf("PersistentVolume in %s: %+v", zoneOf(pv), pv.Spec)
	}
	s.wantSameRequests(claim)
	s.unprovision(claim)
}

// A claim is repeatedly deleted and recreated at different stages. Despite stale caches, each claim gets
// at most one volume and none leaks.
func TestProvisioner1469_ClaimIsRecreated(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	var claims []*v1.PersistentVolumeClaim
	for i := range 12 {
		claim := s.createClaim("")
		claims = append(claims, claim)
		switch i % 3 {
		case 0:
			s.awaitBound(claim)
		case 1:
			s.await("its PersistentVolume is there", func() bool { return s.pv(pvName(claim)) != nil })
		}
		s.deleteClaim(claim)
		s.awaitClaimGone(claim)
	}
	for _, claim := range claims {
		s.awaitVolumeGone(claim)
		if n := len(s.calls("CreateVolume", claim)); n > 1 {
			t.Errorf("%d CreateVolume for one claim", n)
		}
	}
}

// Every error code with an uncertain outcome leads to a replay, and the claim gets the volume.
func TestProvisioner311_UncertainErrorIsReplayed(t *testing.T) {
	s := parallelTest(t)
	for _, code := range []codes.Code{codes.DeadlineExceeded, codes.Canceled, codes.Unavailable, codes.Aborted} {
		claim := s.delayedClaim("-" + strings.ToLower(code.String()))
		defer s.deleteClaim(claim)
		f := s.failCreate(claim, simctl.Fault{Code: code, Effect: true, Times: 2})
		s.selectNode(claim, "node-1")
		f.awaitHits(2)
		s.awaitBound(claim)
		if n := s.wantSameRequests(claim); n != 3 {
			t.Errorf("%v: %d CreateVolume, want 3", code, n)
		}
	}
}

// An unrelated PersistentVolume has the name that the claim needs. The conflict is reported, and no volume
// is created until it is resolved.
func TestProvisioner124_PersistentVolumeNameConflict(t *testing.T) {
	s := parallelTest(t)
	claim := s.delayedClaim("")
	_, err := s.Client.CoreV1().PersistentVolumes().Create(s.ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: pvName(claim)},
		Spec: v1.PersistentVolumeSpec{
			Capacity: claim.Spec.Resources.Requests, AccessModes: claim.Spec.AccessModes, StorageClassName: "somebody-elses",
			PersistentVolumeSource: v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/none"}},
		},
	}, metav1.CreateOptions{})
	s.must(err)
	s.await("it is known", func() bool { return s.pv(pvName(claim)).Status.Phase == v1.VolumeAvailable })
	s.selectNode(claim, "node-1")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "exists already and is not this claim's")
	s.wantNoCall("CreateVolume", claim)
	if s.volumeExists(claim) {
		t.Error("a volume was made")
	}
	s.deletePV(pvName(claim))
	s.awaitBound(claim)
	s.wantOneCall("CreateVolume", claim)
	s.unprovision(claim)
}

// An update of the claim triggers an immediate retry, whether it arrives during the backoff or during an
// attempt.
func TestProvisionerLib103_ClaimUpdateSkipsBackoff(t *testing.T) {
	s := parallelTest(t)
	claim := s.delayedClaim("")
	// After these failures, the backoff is 2.4 s and then 4 s. PermissionDenied is a final error.
	failing := s.failCreate(claim, simctl.Fault{Code: codes.PermissionDenied, Times: 4})
	hanging := s.failCreate(claim, simctl.Fault{Code: codes.PermissionDenied, Hang: true, Times: 1})
	s.selectNode(claim, "node-1")
	failing.awaitHits(4)
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "PermissionDenied")
	s.selectNode(claim, "node-3")
	hanging.awaitHits(1)
	s.selectNode(claim, "node-2")
	s.must(s.Driver.Release(s.ctx, hanging.id))
	s.awaitBound(claim)
	calls := s.calls("CreateVolume", claim)
	if len(calls) != 6 {
		t.Fatalf("%d CreateVolume, want 6", len(calls))
	}
	if pause := calls[4].Begun.Sub(calls[3].Begun); pause > 2*time.Second {
		t.Errorf("a change in a pause counts after %v", pause)
	}
	if pause := calls[5].Begun.Sub(calls[4].Begun); pause > 3*time.Second {
		t.Errorf("a change during an attempt counts after %v", pause)
	}
	if at := s.request(calls[5]).AccessibilityRequirements.Preferred[0].Segments["example.com/zone"]; at != "b" {
		t.Errorf("the volume is to be in zone %s, and the node that is selected now is in b", at)
	}
	s.unprovision(claim)
}

// The PersistentVolume has exactly the size that the driver returns. Fractional bytes are rounded up.
func TestProvisionerPull541_SizeIsExact(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	for size, want := range map[string]int64{"1000000001": 1000000001, "1073741824500m": 1073741825} {
		claim := s.createClaim("-"+size, withSize(size))
		pv := s.awaitBound(claim)
		if got := pv.Spec.Capacity.Storage().Value(); got != want {
			t.Errorf("a claim on %s has a volume of %d bytes, want %d", size, got, want)
		}
		s.unprovision(claim)
	}
}

// Without --default-fstype, fsType comes from the class or is empty, as in external-provisioner.
func TestProvisioner328_FilesystemOfTheClass(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	_, err := s.NewClass(s.ctx, s.name+"-ext4", withParameters(map[string]string{"csi.storage.k8s.io/fstype": "ext4"}))
	s.must(err)
	for class, want := range map[string]string{s.name: "", s.name + "-ext4": "ext4"} {
		claim := s.createClaim("-"+class, func(c *v1.PersistentVolumeClaim) { c.Spec.StorageClassName = &class })
		if pv := s.awaitBound(claim); pv.Spec.CSI.FSType != want {
			t.Errorf("class %s: fsType %q, want %q", class, pv.Spec.CSI.FSType, want)
		}
		if asked := s.request(s.calls("CreateVolume", claim)[0]); asked.VolumeCapabilities[0].Mount.FsType != want || len(asked.Parameters) > 0 {
			t.Errorf("class %s: asked for %+v", class, asked)
		}
		s.unprovision(claim)
	}
}
