//go:build integration

package provision

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// Without errors, a volume takes one CreateVolume and one DeleteVolume.
func TestOneCallEach(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	claim := s.createClaim("")
	pv := s.awaitBound(claim)
	if pv.Name != pvName(claim) || pv.Annotations[provisioner.AnnotationProvisionedBy] != pv.Spec.CSI.Driver {
		t.Errorf("PersistentVolume %s has annotations %v", pv.Name, pv.Annotations)
	}
	s.unprovision(claim)
	if n, m := len(s.calls("CreateVolume", claim)), len(s.calls("DeleteVolume", claim)); n != 1 || m != 1 {
		t.Errorf("%d CreateVolume and %d DeleteVolume, want one each", n, m)
	}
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

// Provisioning waits for the claim's VolumeAttributesClass, passes its parameters to CreateVolume and
// names it in the PersistentVolume.
func TestAttributesClassAtCreation(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	claim := s.createClaim("", func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = &s.name })
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "does not exist, or the API server serves neither storage.k8s.io/v1 nor v1beta1 of it: create it")
	s.wantNoCall("CreateVolume", claim)
	s.createAttributesClass()
	pv := s.awaitBound(claim)
	if name := pv.Spec.VolumeAttributesClassName; name == nil || *name != s.name {
		t.Errorf("the PersistentVolume names VolumeAttributesClass %v", name)
	}
	if got := s.request(s.calls("CreateVolume", claim)[0]).MutableParameters; got["iops"] != "100" || len(got) != 1 {
		t.Errorf("the driver got mutable parameters %v", got)
	}
	s.unprovision(claim)
}

// rejectPVs installs an admission policy that rejects PersistentVolumes of the class until accept is
// called.
func (s *scenario) rejectPVs(class string) (accept func()) {
	s.t.Helper()
	s.must(s.AddAdmissionRule(s.ctx, s.name, rig.AdmissionRule{
		Operation: admissionv1.Create, Resource: "persistentvolumes",
		Allow:   "!has(object.spec.storageClassName) || object.spec.storageClassName != '" + class + "'",
		Message: "the company has no such volumes",
	}))
	s.await("PersistentVolumes are rejected", func() bool { return s.rejects(class) })
	return func() {
		s.t.Helper()
		s.must(s.DisableAdmissionRule(s.ctx, s.name))
		s.await("PersistentVolumes are accepted", func() bool { return !s.rejects(class) })
	}
}

func (s *scenario) rejects(class string) bool {
	_, err := s.Client.CoreV1().PersistentVolumes().Create(s.ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: s.name},
		Spec: v1.PersistentVolumeSpec{
			StorageClassName: class, AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			Capacity:               storage("1Gi"),
			PersistentVolumeSource: v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/none"}},
		},
	}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err != nil && strings.Contains(err.Error(), "the company has no such volumes")
}

// If the API server rejects the PersistentVolume, the volume is kept and bound later without another
// CreateVolume. If the claim is deleted first, an event names the volume.
func TestRejectedPersistentVolume(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	accept := s.rejectPVs(s.name)
	kept, deleted := s.createClaim("-stays"), s.createClaim("-leaves")
	for _, claim := range []*v1.PersistentVolumeClaim{kept, deleted} {
		s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "the company has no such volumes")
		if !s.volumeExists(claim) {
			t.Error("the volume was deleted though the claim waits for it")
		}
	}
	s.deleteClaim(deleted)
	s.awaitNamed(deleted)
	accept()
	s.awaitBound(kept)
	s.wantOneCall("CreateVolume", kept)
	s.wantOneCall("CreateVolume", deleted)
	s.wantNoCall("DeleteVolume", deleted)
	s.deleteVolume(volumeID(deleted))
	s.unprovision(kept)
}
