//go:build integration

package provision

import (
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// retryWithin is the time allowed between a correction and the claim being bound.
const retryWithin = 15 * time.Second

// Fixing an object or a permission triggers a retry within 15 seconds, even if the backoff is minutes.
func TestCorrectionTriggersRetry(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: len(zones), Topology: zones, Replicas: 1, SidecarArgs: []string{"--retry-interval-start=4m", "--retry-interval-max=5m"}})
	w.forbids = true
	for name, test := range map[string]func(*scenario){
		"secret is created":                secretIsCreated,
		"secret is corrected":              secretIsCorrected,
		"right to read the secret":         rightToReadTheSecret,
		"right to write the journal":       rightToWriteTheJournal,
		"StorageClass is corrected":        classIsCorrected,
		"VolumeAttributesClass is created": attributesAreCreated,
		"snapshot is replaced":             snapshotIsReplaced,
		"source claim is created":          sourceIsCreated,
	} {
		t.Run(name, func(t *testing.T) { test(newScenario(t, w)) })
	}
}

// wantPromptRetry calls correct, checks that the claim is bound promptly, and deletes the claim.
func (s *scenario) wantPromptRetry(claim *v1.PersistentVolumeClaim, correct func()) {
	s.t.Helper()
	correct()
	corrected := time.Now()
	s.awaitBound(claim)
	if took := time.Since(corrected); took > retryWithin {
		s.t.Errorf("the claim is bound %v after the correction", took)
	}
	s.unprovision(claim)
}

// failingClaim creates a claim and waits for a ProvisioningFailed event that contains the text.
func (s *scenario) failingClaim(message string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim := s.createClaim("", change...)
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, message)
	return claim
}

func secretIsCreated(s *scenario) {
	s.createClass(withParameters(map[string]string{
		"csi.storage.k8s.io/provisioner-secret-name": s.name, "csi.storage.k8s.io/provisioner-secret-namespace": rig.Namespace,
	}))
	s.wantPromptRetry(s.failingClaim("the secret does not exist: create it"), func() { s.createSecret(s.name) })
}

// The driver rejects the secret with an error that makes the claim infeasible.
func secretIsCorrected(s *scenario) {
	s.createClass(withParameters(s.createSecret(s.name)))
	f := s.inject(simctl.Fault{Method: "CreateVolume", Code: codes.InvalidArgument, Message: "wrong password"})
	claim := s.failingClaim("wrong password")
	f.clear()
	s.wantPromptRetry(claim, func() {
		secret, err := s.Client.CoreV1().Secrets(rig.Namespace).Get(s.ctx, s.name, metav1.GetOptions{})
		s.must(err)
		secret.Labels = map[string]string{"corrected": "true"}
		_, err = s.Client.CoreV1().Secrets(rig.Namespace).Update(s.ctx, secret, metav1.UpdateOptions{})
		s.must(err)
	})
}

func rightToReadTheSecret(s *scenario) {
	s.createClass(withParameters(s.createSecret(s.name)))
	grant := s.forbid(rig.Namespace, "secrets", "get")
	claim := s.failingClaim("allow get of secrets there")
	s.wantNoCall("CreateVolume", claim)
	s.wantPromptRetry(claim, grant)
	s.wantOneCall("CreateVolume", claim)
}

func rightToWriteTheJournal(s *scenario) {
	s.createClass()
	grant := s.forbid(rig.SidecarNamespace, "configmaps", "update")
	claim := s.failingClaim("allow get, list, create and update of configmaps")
	s.wantNoCall("CreateVolume", claim)
	s.wantPromptRetry(claim, grant)
	s.wantOneCall("CreateVolume", claim)
}

// allowedTopologies can be updated in place.
func classIsCorrected(s *scenario) {
	tooMany := v1.TopologySelectorLabelRequirement{Key: "example.com/rack"}
	for i := range 10001 {
		tooMany.Values = append(tooMany.Values, strconv.Itoa(i))
	}
	class := s.createClass(func(c *storagev1.StorageClass) {
		c.AllowedTopologies = []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{tooMany}}}
	})
	s.wantPromptRetry(s.failingClaim("name fewer values"), func() {
		class.AllowedTopologies[0].MatchLabelExpressions[0] = v1.TopologySelectorLabelRequirement{Key: "example.com/zone", Values: []string{"a"}}
		_, err := s.Client.StorageV1().StorageClasses().Update(s.ctx, class, metav1.UpdateOptions{})
		s.must(err)
	})
}

func attributesAreCreated(s *scenario) {
	s.createClass()
	claim := s.failingClaim("does not exist, or the API server serves neither storage.k8s.io/v1 nor v1beta1 of it: create it", func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = &s.name })
	s.wantPromptRetry(claim, s.createAttributesClass)
}

// The claim's snapshot is terminating, and is then replaced by a ready one of the same name.
func snapshotIsReplaced(s *scenario) {
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	snap := s.getSnapshot()
	snap.SetFinalizers([]string{"example.com/held"})
	_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
	s.must(err)
	s.deleteSnapshot()
	claim := s.failingClaim("is being deleted", s.fromSnapshot)
	s.wantPromptRetry(claim, func() {
		snap := s.getSnapshot()
		snap.SetFinalizers(nil)
		_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
		s.must(err)
		s.awaitSnapshotGone()
		contents := s.Dynamic.Resource(rig.VolumeSnapshots.GroupVersion().WithResource("volumesnapshotcontents"))
		s.must(contents.Delete(s.ctx, s.name, metav1.DeleteOptions{}))
		s.createSnapshot(origin, rig.Driver)
	})
	s.deleteSnapshot()
	s.awaitSnapshotGone()
	s.unprovision(origin)
}

func sourceIsCreated(s *scenario) {
	s.createClass()
	claim := s.failingClaim("does not exist", rig.CloneOf(s.name+"-origin"))
	var origin *v1.PersistentVolumeClaim
	s.wantPromptRetry(claim, func() {
		origin = s.boundClaim("-origin")
	})
	s.unprovision(origin)
}
