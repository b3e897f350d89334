package provision

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

func volumeID(claim *v1.PersistentVolumeClaim) string { return state.VolumeID(pvName(claim)) }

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
