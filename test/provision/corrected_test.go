package provision

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// noticed is the time allowed between a correction and the claim being bound.
const noticed = 15 * time.Second

// Fixing an object or a permission triggers a retry within 15 seconds, even if the backoff is minutes.
func TestFoundC3_CorrectionIsNoticedSoon(t *testing.T) {
	w := ownWorld(t, rig.Config{Nodes: len(zones), Topology: zones, Replicas: 1, SidecarArgs: []string{"--retry-interval-start=4m", "--retry-interval-max=5m"}})
	w.forbids = true
	for name, test := range map[string]func(*scene){
		"secret is created":                  secretIsCreated,
		"secret is corrected":                secretIsCorrected,
		"right to read the secret":           rightToReadTheSecret,
		"right to write the journal":         rightToWriteTheJournal,
		"FoundD11 StorageClass is corrected": classIsCorrected,
		"VolumeAttributesClass is created":   attributesAreCreated,
		"FoundC5 snapshot is replaced":       snapshotIsReplaced,
		"source claim is created":            sourceIsCreated,
	} {
		t.Run(name, func(t *testing.T) { test(newScene(t, w)) })
	}
}

// soon calls correct, checks that the claim is bound promptly, and deletes the claim.
func (s *scene) soon(claim *v1.PersistentVolumeClaim, correct func()) {
	s.t.Helper()
	correct()
	corrected := time.Now()
	s.bound(claim)
	if took := time.Since(corrected); took > noticed {
		s.t.Errorf("the claim is bound %v after the correction", took)
	}
	s.unprovision(claim)
}

// refused creates a claim and waits for a ProvisioningFailed event that contains the text.
func (s *scene) refused(says string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim := s.claim("", change...)
	s.told(claim.Name, provisioner.ReasonProvisioningFailed, says)
	return claim
}

func secretIsCreated(s *scene) {
	s.class(with(map[string]string{
		"csi.storage.k8s.io/provisioner-secret-name": s.name, "csi.storage.k8s.io/provisioner-secret-namespace": rig.Namespace,
	}))
	s.soon(s.refused("the secret does not exist: create it"), func() { s.secret(s.name) })
}

// The driver rejects the secret with an error that makes the claim infeasible.
func secretIsCorrected(s *scene) {
	s.class(with(s.secret(s.name)))
	f := s.fault(simctl.Fault{Method: "CreateVolume", Code: codes.InvalidArgument, Message: "wrong password"})
	claim := s.refused("wrong password")
	f.clear()
	s.soon(claim, func() {
		secret, err := s.Client.CoreV1().Secrets(rig.Namespace).Get(s.ctx, s.name, metav1.GetOptions{})
		s.must(err)
		secret.Labels = map[string]string{"corrected": "true"}
		_, err = s.Client.CoreV1().Secrets(rig.Namespace).Update(s.ctx, secret, metav1.UpdateOptions{})
		s.must(err)
	})
}

func rightToReadTheSecret(s *scene) {
	s.class(with(s.secret(s.name)))
	grant := s.forbid(rig.Namespace, "secrets", "get")
	claim := s.refused("allow get of secrets there")
	s.never("CreateVolume", claim)
	s.soon(claim, grant)
	s.once("CreateVolume", claim)
}

func rightToWriteTheJournal(s *scene) {
	s.class()
	grant := s.forbid(rig.SidecarNamespace, "configmaps", "update")
	claim := s.refused("allow get, list, create and update of configmaps")
	s.never("CreateVolume", claim)
	s.soon(claim, grant)
	s.once("CreateVolume", claim)
}

// allowedTopologies can be updated in place.
func classIsCorrected(s *scene) {
	at := func(key string) []v1.TopologySelectorTerm {
		return []v1.TopologySelectorTerm{{MatchLabelExpressions: []v1.TopologySelectorLabelRequirement{{Key: key, Values: []string{"a"}}}}}
	}
	class := s.class(func(c *storagev1.StorageClass) { c.AllowedTopologies = at("example.com/typo") })
	s.soon(s.refused(`have the keys ["example.com/typo"]`), func() {
		class.AllowedTopologies = at("example.com/zone")
		_, err := s.Client.StorageV1().StorageClasses().Update(s.ctx, class, metav1.UpdateOptions{})
		s.must(err)
	})
}

func attributesAreCreated(s *scene) {
	s.class()
	claim := s.refused("does not exist, or the server has no storage.k8s.io/v1 of it: create it", func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = &s.name })
	s.soon(claim, s.createAttributesClass)
}

// The claim's snapshot is terminating, and is then replaced by a ready one of the same name.
func snapshotIsReplaced(s *scene) {
	s.class()
	origin := s.boundClaim("-origin")
	s.snapshot(origin, rig.Driver)
	snap := s.theSnapshot()
	snap.SetFinalizers([]string{"example.com/held"})
	_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
	s.must(err)
	s.deleteSnapshot()
	claim := s.refused("is being deleted", s.fromSnapshot)
	s.soon(claim, func() {
		snap := s.theSnapshot()
		snap.SetFinalizers(nil)
		_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
		s.must(err)
		s.snapshotGone()
		contents := s.Dynamic.Resource(rig.VolumeSnapshots.GroupVersion().WithResource("volumesnapshotcontents"))
		s.must(contents.Delete(s.ctx, s.name, metav1.DeleteOptions{}))
		s.snapshot(origin, rig.Driver)
	})
	s.deleteSnapshot()
	s.snapshotGone()
	s.unprovision(origin)
}

func sourceIsCreated(s *scene) {
	s.class()
	claim := s.refused("does not exist", rig.CloneOf(s.name+"-origin"))
	var origin *v1.PersistentVolumeClaim
	s.soon(claim, func() {
		origin = s.boundClaim("-origin")
	})
	s.unprovision(origin)
}
