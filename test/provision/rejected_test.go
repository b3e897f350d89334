package provision

import (
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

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
// CreateVolume. If the claim is deleted first, the volume is deleted.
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
	s.await("the volume of the claim that is gone is deleted", func() bool { return !s.volumeExists(deleted) })
	accept()
	s.awaitBound(kept)
	s.wantOneCall("CreateVolume", kept)
	s.wantOneCall("CreateVolume", deleted)
	s.wantOneCall("DeleteVolume", deleted)
	s.unprovision(kept)
}
