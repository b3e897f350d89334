//go:build integration

package provision

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fault"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// recorded reports whether the journal has a record of a claim.
func (s *scenario) recorded(claim *v1.PersistentVolumeClaim) bool {
	s.t.Helper()
	pages, err := s.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(s.ctx, metav1.ListOptions{LabelSelector: journal.LabelJournal})
	s.must(err)
	for i := range pages.Items {
		if _, there := pages.Items[i].Data[string(claim.UID)]; there {
			return true
		}
	}
	return false
}

func (s *scenario) awaitRecordGone(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.await("the journal has no record of the claim", func() bool { return !s.recorded(claim) })
}

// The first call creates the volume but times out, and the second returns ResourceExhausted. An event
// names the volume, whether the claim is then deleted or rescheduled.
func TestNoCapacityAfterTimeout(t *testing.T) {
	for name, goes := range map[string]bool{"the claim is deleted": true, "another node is selected": false} {
		t.Run(name, func(t *testing.T) {
			s := parallelTest(t)
			claim := s.delayedClaim("")
			s.failCreate(claim, simctl.Fault{Hang: true, Effect: true, Times: 1})
			full := s.failCreate(claim, simctl.Fault{Code: codes.ResourceExhausted, Times: 1})
			s.selectNode(claim, "node-1")
			full.awaitHits(1)
			s.await("another node can be selected", func() bool {
				return s.Claim(claim.Namespace, claim.Name).Annotations[provisioner.AnnotationSelectedNode] == ""
			})
			s.awaitNamed(claim)
			s.wantNoCall("DeleteVolume", claim)
			if goes {
				s.deleteVolume(volumeID(claim))
			} else {
				s.selectNode(claim, "node-2")
				s.awaitBound(claim)
			}
			s.unprovision(claim)
			s.awaitRecordGone(claim)
		})
	}
}

// The class names a wrong server, for which csi-driver-nfs returns Internal. Once the class is recreated,
// retries use the new parameters.
func TestClaimIsProvisionedFromACorrectedClass(t *testing.T) {
	s := parallelTest(t)
	s.inject(fault.FailedMount(s.name))
	s.createClass(withParameters(map[string]string{"server": s.name}))
	claim := s.createClaim("")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "failed to mount")
	s.must(s.Client.StorageV1().StorageClasses().Delete(s.ctx, s.name, metav1.DeleteOptions{}))
	s.createClass(withParameters(map[string]string{"server": "right"}))
	corrected := time.Now()
	s.awaitBound(claim)
	t.Logf("bound %v after the correction", time.Since(corrected))
	s.awaitRecordGone(claim)
	late := 0
	for _, call := range s.calls("CreateVolume", claim) {
		if call.Begun.After(corrected) && s.request(call).Parameters["server"] != "right" {
			late++
		}
	}
	if late > 1 {
		t.Errorf("%d calls with the old parameters after the correction", late)
	}
	s.unprovision(claim)
}

// The claim is deleted while the driver keeps returning Internal. The journal record is
// dropped, and an event names the volume that may be left.
func TestClaimOfAWrongClassIsDeleted(t *testing.T) {
	s := parallelTest(t)
	s.inject(fault.FailedMount(s.name))
	s.createClass(withParameters(map[string]string{"server": s.name}))
	claim := s.createClaim("")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "failed to mount")
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	s.awaitEvent(claim.Name, provisioner.ReasonCleanupFailed, "Volume "+pvName(claim)+" may be left at the storage system")
	s.awaitRecordGone(claim)
}

// A newly selected node is used even while the driver returns Internal for the previous one.
func TestClaimFollowsANewlySelectedNode(t *testing.T) {
	s := parallelTest(t)
	claim := s.delayedClaim("")
	wrong := s.failCreate(claim, simctl.Fault{Code: codes.Internal})
	s.selectNode(claim, "node-1")
	wrong.awaitHits(2)
	s.selectNode(claim, "node-2")
	s.await("the driver is asked for the other node", func() bool {
		calls := s.calls("CreateVolume", claim)
		return s.request(calls[len(calls)-1]).AccessibilityRequirements.Preferred[0].Segments["example.com/zone"] == "b"
	})
	wrong.clear()
	if pv := s.awaitBound(claim); zoneOf(pv) != inZone("b") {
		t.Errorf("the volume is in %s", zoneOf(pv))
	}
	s.unprovision(claim)
}

// A claim whose node is deleted is rescheduled once the driver has answered.
func TestNodeIsGoneAfterAnUncertainCall(t *testing.T) {
	s := parallelTest(t)
	nodes, csiNodes := s.Client.CoreV1().Nodes(), s.Client.StorageV1().CSINodes()
	meta := metav1.ObjectMeta{Name: s.name, Labels: zones["node-1"]}
	_, err := nodes.Create(s.ctx, &v1.Node{ObjectMeta: meta, Spec: v1.NodeSpec{Unschedulable: true}}, metav1.CreateOptions{})
	s.must(err)
	_, err = csiNodes.Create(s.ctx, &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: s.name}, Spec: storagev1.CSINodeSpec{
		Drivers: []storagev1.CSINodeDriver{{Name: rig.Driver, NodeID: s.name, TopologyKeys: []string{"example.com/zone"}}},
	}}, metav1.CreateOptions{})
	s.must(err)
	claim := s.delayedClaim("")
	f := s.failCreate(claim, simctl.Fault{Code: codes.Internal, Effect: true})
	s.selectNode(claim, s.name)
	f.awaitHits(1)
	s.must(nodes.Delete(s.ctx, s.name, metav1.DeleteOptions{}))
	s.must(csiNodes.Delete(s.ctx, s.name, metav1.DeleteOptions{}))
	s.await("another node can be selected", func() bool {
		return s.Claim(claim.Namespace, claim.Name).Annotations[provisioner.AnnotationSelectedNode] == ""
	})
	f.clear()
	s.selectNode(claim, "node-2")
	s.awaitBound(claim)
	s.unprovision(claim)
	s.awaitRecordGone(claim)
}

// CreateVolume takes effect but times out twice, and the claim is deleted meanwhile. The call is replayed
// until its outcome is known. The volume is then deleted, or under Retain named in a Released PersistentVolume.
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
			if policy == v1.PersistentVolumeReclaimRetain {
				s.removeKept(claim)
			}
			s.await("the volume is deleted", func() bool { return !s.volumeExists(claim) })
			s.awaitVolumeGone(claim)
			if n := s.wantSameRequests(claim); n != 3 {
				t.Errorf("%d CreateVolume, want two that time out and one that does not", n)
			}
			s.wantOneCall("DeleteVolume", claim)
		})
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

// A deleted claim's uncertain CreateVolume is replayed even after the class is deleted. Only the journal finds that
// volume, so it is retained.
func TestReplayNeedsNoClass(t *testing.T) {
	s := parallelTest(t)
	claim := s.delayedClaim("")
	f := s.failCreate(claim, simctl.Fault{Code: codes.Unavailable, Effect: true})
	s.selectNode(claim, "node-3")
	f.awaitHits(1)
	s.must(s.Client.StorageV1().StorageClasses().Delete(s.ctx, *claim.Spec.StorageClassName, metav1.DeleteOptions{}))
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "does not exist")
	s.deleteClaim(claim)
	f.clear()
	s.removeKept(claim)
	s.wantSameRequests(claim)
}
