//go:build integration

package provision

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// badInput is an invalid claim or class.
type badInput struct {
	class func(*storagev1.StorageClass)
	claim func(*v1.PersistentVolumeClaim)
	// node is selected for the claim, if it is given.
	node string
	// message is part of the expected event.
	message string
}

func badInputs() map[string]badInput {
	const prefix = "csi.storage.k8s.io/"
	return map[string]badInput{
		"unknown-parameter":  {class: withParameters(map[string]string{prefix + "typo": "x"}), message: `parameter "csi.storage.k8s.io/typo" is not known`},
		"two-filesystems":    {class: withParameters(map[string]string{prefix + "fstype": "ext4", "fstype": "xfs"}), message: "name a filesystem each"},
		"half-a-secret":      {class: withParameters(map[string]string{prefix + "provisioner-secret-name": "x"}), message: "needs both a name and a namespace"},
		"unknown-token":      {class: withParameters(map[string]string{prefix + "provisioner-secret-name": "${pvc.uid}", prefix + "provisioner-secret-namespace": "default"}), message: "tokens that cannot be resolved: ${pvc.uid}"},
		"no-name-of-secrets": {class: withParameters(map[string]string{prefix + "node-stage-secret-name": "${pvc.annotations['x']}", prefix + "node-stage-secret-namespace": "default"}), message: "set them on the claim"},
		"selector": {claim: func(c *v1.PersistentVolumeClaim) {
			c.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"a": "b"}}
		}, message: "claim Selector is not supported"},
		"no-such-snapshot": {claim: rig.FromSnapshot("nowhere"), message: "VolumeSnapshot default/nowhere does not exist"},
		"no-such-claim":    {claim: rig.CloneOf("nowhere"), message: "default/nowhere does not exist"},
		"other-attributes": {claim: func(c *v1.PersistentVolumeClaim) {
			name := "other-attributes"
			c.Spec.VolumeAttributesClassName = &name
		}, message: `is for driver "other.csi.example.com"`},
		"other-zone": {class: func(c *storagev1.StorageClass) {
			waitForFirstConsumer(c)
			c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{
				{Key: "example.com/zone", Values: []string{"b"}}}}}
		}, node: "node-1", message: "none of the allowedTopologies"},
	}
}

// Invalid input is reported on the claim, causes no driver call and does not delay valid claims.
func TestBadInputIsReported(t *testing.T) {
	s := parallelTest(t)
	_, err := s.Client.StorageV1().VolumeAttributesClasses().Create(s.ctx, &storagev1.VolumeAttributesClass{
		ObjectMeta: metav1.ObjectMeta{Name: "other-attributes"}, DriverName: "other.csi.example.com", Parameters: map[string]string{"a": "b"},
	}, metav1.CreateOptions{})
	s.must(err)
	s.createClass()
	claims := map[string]*v1.PersistentVolumeClaim{}
	for name, in := range badInputs() {
		class := s.name + "-" + name
		_, err := s.NewClass(s.ctx, class, in.class)
		s.must(err)
		claims[name] = s.createClaim("-"+name, func(c *v1.PersistentVolumeClaim) {
			c.Spec.StorageClassName = &class
			if in.claim != nil {
				in.claim(c)
			}
		})
		if in.node != "" {
			s.selectNode(claims[name], in.node)
		}
	}
	began := time.Now()
	good := s.boundClaim("-good")
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("the good claim has its volume after %v", took)
	}
	for name, in := range badInputs() {
		s.awaitEvent(claims[name].Name, provisioner.ReasonProvisioningFailed, in.message)
	}
	for _, claim := range claims {
		s.wantNoCall("CreateVolume", claim)
		s.deleteClaim(claim)
	}
	s.unprovision(good)
}

func TestClaimOfAMissingPersistentVolumeGetsAnEvent(t *testing.T) {
	s := parallelTest(t)
	s.ctx = rig.Context(t, serialTimeout) // the event comes after a minute
	s.createClass()
	claim := s.createClaim("", func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "no-such-volume" })
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "PersistentVolume no-such-volume does not exist")
	s.wantNoCall("CreateVolume", claim)
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
}
