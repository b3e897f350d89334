//go:build integration

package provision

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fault"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// The class gives each claim a directory that is named after it. The directory exists before the claim does.
func TestOlderDataIsNeverDeleted(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: 1, Replicas: 1, SidecarArgs: []string{"--extra-create-metadata"}})
	for name, test := range map[string]func(*scenario){
		"deleted": pendingClaimIsDeleted, "applied again": pendingClaimIsAppliedAgain, "other server": serverIsRespelled, "too small": directoryIsTooSmall,
	} {
		for _, policy := range []v1.PersistentVolumeReclaimPolicy{v1.PersistentVolumeReclaimRetain, v1.PersistentVolumeReclaimDelete} {
			t.Run(name+" "+string(policy), func(t *testing.T) {
				t.Parallel()
				s := newScenario(t, w)
				s.policy = &policy
				id, err := s.Driver.CreateVolume(s.ctx, rig.Namespace+"/"+s.name, 1<<30)
				s.must(err)
				s.createSubDirClass(s.name)
				test(s)
				// The ledger, because a retry would create the directory again.
				ledger, err := s.Driver.Ledger(s.ctx)
				s.must(err)
				if slices.ContainsFunc(ledger, func(e state.Entry) bool { return e.Op == state.OpDelete && e.Volume == id }) {
					t.Error("the directory is deleted")
				}
				s.dropPersistentVolumes()
				s.deleteVolume(id)
			})
		}
	}
}

func pendingClaimIsDeleted(s *scenario) {
	claim, outage := s.claimInOutage()
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	s.awaitNamed(claim)
	outage.clear()
}

func pendingClaimIsAppliedAgain(s *scenario) {
	claim, outage := s.claimInOutage()
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	again := s.createClaim("")
	s.awaitNamed(claim)
	outage.clear()
	s.awaitBound(again)
}

// Both servers are one. The first spelling fails until the claim is bound.
func serverIsRespelled(s *scenario) {
	claim, outage := s.claimInOutage()
	s.must(s.Client.StorageV1().StorageClasses().Delete(s.ctx, s.name, metav1.DeleteOptions{}))
	s.createSubDirClass("10.0.0.1")
	s.awaitBound(claim)
	outage.clear()
	s.awaitNamed(claim)
}

func directoryIsTooSmall(s *scenario) {
	claim := s.createClaim("", withSize("2Gi"))
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "fewer than the 2Gi that the claim asks for")
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	s.awaitRecordGone(claim)
}

func (s *scenario) createSubDirClass(server string) {
	s.t.Helper()
	s.createClass(withParameters(map[string]string{"server": server, "subDir": "${pvc.metadata.namespace}/${pvc.metadata.name}"}),
		func(c *storagev1.StorageClass) { c.ReclaimPolicy = s.policy })
}

// claimInOutage returns a claim whose CreateVolume has failed because the server is down.
func (s *scenario) claimInOutage() (*v1.PersistentVolumeClaim, *injected) {
	s.t.Helper()
	outage := s.inject(fault.FailedMount(s.name))
	claim := s.createClaim("")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "failed to mount")
	return claim, outage
}

// awaitKept waits until the volume of a deleted claim is named in a Released PersistentVolume and an event.
func (s *scenario) awaitKept(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.awaitEvent(pvName(claim), provisioner.ReasonVolumeDeleteRefused, "The volume is not deleted")
	s.await("the PersistentVolume is Released and retained", func() bool {
		pv := s.pv(pvName(claim))
		return pv != nil && pv.Status.Phase == v1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain
	})
	s.awaitRecordGone(claim)
}

// awaitNamed waits until only an event names the volume of a claim.
func (s *scenario) awaitNamed(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.awaitEvent(claim.Name, provisioner.ReasonCleanupFailed, "Volume "+pvName(claim)+" may be left")
	s.awaitRecordGone(claim)
}

// removeKept waits until the volume of a deleted claim is kept, and then deletes it as the manual says.
func (s *scenario) removeKept(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.awaitKept(claim)
	s.wantNoCall("DeleteVolume", claim)
	s.patchPV(pvName(claim), types.MergePatchType, `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	s.awaitVolumeGone(claim)
}

// dropPersistentVolumes removes the scenario's claim and the PersistentVolumes of its class, but no volume.
func (s *scenario) dropPersistentVolumes() {
	s.t.Helper()
	list, err := s.Client.CoreV1().PersistentVolumes().List(s.ctx, metav1.ListOptions{})
	s.must(err)
	for i := range list.Items {
		if pv := &list.Items[i]; pv.Spec.StorageClassName == s.name {
			s.patchPV(pv.Name, types.MergePatchType, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
			s.deletePV(pv.Name)
		}
	}
	s.deleteClaim(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: rig.Namespace, Name: s.name}})
}
