//go:build integration

package provision

import (
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/misbehave"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// misbehave makes the driver violate the CSI spec for one claim. Only one test may use it at a time.
func (s *scenario) misbehave(how misbehave.Create, claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.must(s.Driver.Misbehave(s.ctx, simctl.Misbehavior{Create: how, Name: pvName(claim)}))
}

func (s *scenario) behave() {
	s.t.Helper()
	s.must(s.Driver.Misbehave(s.ctx, simctl.Misbehavior{}))
}

// Responses that violate the CSI spec are reported on the claim and get no volume deleted. Provisioning
// resumes once the driver is fixed.
func TestRepliesThatBreakTheContract(t *testing.T) {
	parallelTest(t)
	for name, test := range map[string]func(*scenario){
		"smaller": smallerVolume, "no-source": emptyClone, "no-volume": replyWithoutVolume,
		"empty-topology": emptyTopology, "other-id": otherVolume,
	} {
		t.Run(name, func(t *testing.T) { test(newScenario(t, sharedWorld(t))) })
	}
}

// A volume that is too small may be an older one. It is left, and an event names it.
func smallerVolume(s *scenario) {
	claim := s.delayedClaim("")
	s.misbehave(misbehave.Smaller, claim)
	s.selectNode(claim, "node-1")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "fewer than the 1073741824 that the claim asks for")
	s.awaitEvent(claim.Name, provisioner.ReasonCleanupFailed, "Its ID is "+volumeID(claim))
	s.behave()
	s.awaitBound(claim)
	s.wantNoCall("DeleteVolume", claim)
	s.unprovision(claim)
}

// A clone whose response lacks content_source is neither used nor deleted.
func emptyClone(s *scenario) {
	s.createClass()
	origin := s.boundClaim("-origin")
	claim := s.delayedClaim("-copy", rig.CloneOf(origin.Name))
	s.misbehave(misbehave.NoSource, claim)
	s.selectNode(claim, "node-1")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "has no content_source")
	s.behave()
	s.awaitBound(claim)
	s.wantNoCall("DeleteVolume", claim)
	s.unprovision(claim, origin)
}

// A volume without an ID can get no PersistentVolume, so an event names it once the claim is gone.
func replyWithoutVolume(s *scenario) {
	claim := s.delayedClaim("")
	s.misbehave(misbehave.NoVolume, claim)
	s.selectNode(claim, "node-1")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "without a volume ID; this is a fault of the driver")
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	s.awaitNamed(claim)
	s.behave()
	s.deleteVolume(volumeID(claim))
	s.wantSameRequests(claim)
}

// Topologies without segments are ignored, because the API server would reject the PersistentVolume.
func emptyTopology(s *scenario) {
	claim := s.delayedClaim("")
	s.misbehave(misbehave.EmptyTopology, claim)
	s.selectNode(claim, "node-1")
	if pv := s.awaitBound(claim); pv.Spec.NodeAffinity != nil {
		s.t.Errorf("the PersistentVolume has the affinity %v", pv.Spec.NodeAffinity)
	}
	s.behave()
	s.wantOneCall("CreateVolume", claim)
	s.unprovision(claim)
}

// If a retry creates a second volume, the PersistentVolume refers to that one and only it is deleted. The
// driver never returned the ID of the first.
func otherVolume(s *scenario) {
	claim := s.delayedClaim("")
	s.misbehave(misbehave.OtherID, claim)
	s.failCreate(claim, simctl.Fault{Code: codes.DeadlineExceeded, Effect: true, Times: 1})
	s.selectNode(claim, "node-1")
	pv := s.awaitBound(claim)
	s.behave()
	if pv.Spec.CSI.VolumeHandle != state.VolumeID(pvName(claim)+"-other-1") {
		s.t.Errorf("the PersistentVolume refers to %s", pv.Spec.CSI.VolumeHandle)
	}
	s.wantSameRequests(claim)
	s.deleteClaim(claim)
	s.await("the PersistentVolume is gone", func() bool { return s.pv(pv.Name) == nil })
	if !s.volumeExists(claim) {
		s.t.Error("a volume was deleted that no PersistentVolume stood for")
	}
	s.deleteVolume(volumeID(claim))
}
