package provision

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// A claim that could never get a usable volume gets an event and no driver call.
func TestUnusableVolumeIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		class   func(*storagev1.StorageClass)
		claim   func(*v1.PersistentVolumeClaim)
		message string
	}{
		"FoundD1 no such PersistentVolume": {
			claim:   func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "no-such-volume" },
			message: "PersistentVolume no-such-volume does not exist",
		},
		"FoundD2 modes that cannot be attached": {
			claim: func(c *v1.PersistentVolumeClaim) {
				c.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany}
			},
			message: "keep one of the two",
		},
		"FoundD11 topology of no node": {
			class: func(c *storagev1.StorageClass) {
				c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: "example.com/typo", Values: []string{"a"}}}}}
			},
			message: `have the keys ["example.com/typo"]`,
		},
		"FoundD11 filesystem with a blank": {
			class:   withParameters(map[string]string{"csi.storage.k8s.io/fstype": "ext4 "}),
			message: "no filesystem has a blank in its name",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := parallelTest(t)
			s.ctx = rig.Context(t, serialTimeout) // the first of them comes after a minute
			if c.class == nil {
				s.createClass()
			} else {
				s.createClass(c.class)
			}
			var change []func(*v1.PersistentVolumeClaim)
			if c.claim != nil {
				change = append(change, c.claim)
			}
			claim := s.createClaim("", change...)
			s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, c.message)
			s.wantNoCall("CreateVolume", claim)
			s.deleteClaim(claim)
			s.awaitClaimGone(claim)
		})
	}
}
