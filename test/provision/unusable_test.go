package provision

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// A claim that could never get a usable volume gets an event and no driver call.
func TestVolumesOfNoUseAreNotMade(t *testing.T) {
	for name, c := range map[string]struct {
		class func(*storagev1.StorageClass)
		claim func(*v1.PersistentVolumeClaim)
		says  string
	}{
		"FoundD1 no such PersistentVolume": {
			claim: func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "no-such-volume" },
			says:  "PersistentVolume no-such-volume does not exist",
		},
		"FoundD2 modes that cannot be attached": {
			claim: func(c *v1.PersistentVolumeClaim) {
				c.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadOnlyMany}
			},
			says: "keep one of the two",
		},
		"FoundD11 topology of no node": {
			class: func(c *storagev1.StorageClass) {
				c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: "example.com/typo", Values: []string{"a"}}}}}
			},
			says: `have the keys ["example.com/typo"]`,
		},
		"FoundD11 filesystem with a blank": {
			class: with(map[string]string{"csi.storage.k8s.io/fstype": "ext4 "}),
			says:  "no filesystem has a blank in its name",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := inWorld(t)
			s.ctx = rig.Context(t, aloneBound) // the first of them comes after a minute
			if c.class == nil {
				s.class()
			} else {
				s.class(c.class)
			}
			var change []func(*v1.PersistentVolumeClaim)
			if c.claim != nil {
				change = append(change, c.claim)
			}
			claim := s.claim("", change...)
			s.told(claim.Name, provisioner.ReasonProvisioningFailed, c.says)
			s.never("CreateVolume", claim)
			s.deleteClaim(claim)
			s.claimGone(claim)
		})
	}
}
