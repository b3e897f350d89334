//go:build integration

package provision

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// writeData writes directly to the claim's volume.
func (s *scenario) writeData(claim *v1.PersistentVolumeClaim, text string) {
	s.t.Helper()
	data := filepath.Join(s.StateDir(), "volumes", volumeID(claim), "data")
	s.must(os.WriteFile(filepath.Join(data, "text"), []byte(text), 0o600))
}

func (s *scenario) wantData(claim *v1.PersistentVolumeClaim, text string) {
	s.t.Helper()
	got, err := s.VolumeFile(pvName(claim), "text")
	if err != nil || string(got) != text {
		s.t.Errorf("the volume of claim %s holds %q, %v, want %q", claim.Name, got, err, text)
	}
}

// A snapshot is protected only while it is being restored.
func TestSnapshotIsRestored(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.writeData(origin, s.name)
	s.createSnapshot(origin, rig.Driver)
	claim := s.delayedClaim("", s.fromSnapshot)
	f := s.failCreate(claim, simctl.Fault{Code: codes.Internal, Hang: true, Times: 1})
	s.selectNode(claim, "node-1")
	f.awaitHits(1)
	if !slices.Contains(s.getSnapshot().GetFinalizers(), source.SnapshotFinalizer) {
		t.Error("the snapshot is not protected while a volume is made of it")
	}
	s.must(s.Driver.Release(s.ctx, f.id))
	s.awaitBound(claim)
	s.wantData(claim, s.name)
	s.await("the snapshot's finalizer is removed", func() bool { return len(s.getSnapshot().GetFinalizers()) == 0 })
	s.deleteSnapshot()
	s.awaitSnapshotGone()
	s.unprovision(origin, claim)
}

// A clone has its source's data, and the source can be deleted afterwards.
func TestClaimIsCloned(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.writeData(origin, s.name)
	claim := s.boundClaim("", rig.CloneOf(origin.Name))
	s.wantData(claim, s.name)
	s.deleteClaim(origin)
	s.awaitClaimGone(origin)
	s.awaitVolumeGone(origin)
	s.unprovision(claim)
}

// keepTheData is in the events of a clone and of its source while the source's deletion waits.
const keepTheData = "To keep the data, first set persistentVolumeReclaimPolicy"

// The clone that has begun is finished, a new one is refused, and then the source goes.
func TestSourceIsDeletedWhileItIsCloned(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.writeData(origin, s.name)
	claim := s.delayedClaim("", rig.CloneOf(origin.Name))
	f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
	s.selectNode(claim, "node-1")
	f.awaitHits(1)
	s.deleteClaim(origin)
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, origin.Name)
	late := s.createClaim("-late", rig.CloneOf(origin.Name))
	s.awaitEvent(late.Name, provisioner.ReasonProvisioningFailed, "is being deleted")
	f.clear()
	s.awaitBound(claim)

	// Like any Pending clone, the refused one keeps the source.
	s.awaitEvent(late.Name, provisioner.ReasonProvisioningFailed, keepTheData)
	s.awaitEvent(origin.Name, source.ReasonSourceKept, keepTheData)
	s.wantNoCall("CreateVolume", late)
	s.wantNoCall("DeleteVolume", origin)
	s.deleteClaim(late)
	s.awaitClaimGone(origin)
	s.awaitVolumeGone(origin)
	s.wantData(claim, s.name)
	s.wantSameRequests(claim)
	s.unprovision(claim)
}

// If the clone's claim is deleted too, the source goes, and the clone's volume is kept.
func TestSourceAndCloneAreDeletedWhileCloning(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	claim := s.delayedClaim("", rig.CloneOf(origin.Name))
	f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
	s.selectNode(claim, "node-1")
	f.awaitHits(1)
	s.deleteClaim(origin)
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, keepTheData)
	if now := s.Claim(origin.Namespace, origin.Name); now == nil || !slices.Contains(now.Finalizers, source.CloneFinalizer) {
		t.Errorf("the source is %v while it is cloned", now)
	}
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	// One call may have been prepared while the claim still existed.
	f.awaitHits(len(s.calls("CreateVolume", claim)) + 2)
	f.clear()
	s.removeKept(claim)
	s.awaitClaimGone(origin)
	s.awaitVolumeGone(origin)
}

// The claim and the snapshot are deleted during a restore. The snapshot survives the finalizer sweeps
// until the replayed call succeeds, and the volume does not leak.
func TestProvisioner1449_ClaimAndSnapshotDeletedWhileRestoring(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	claim := s.delayedClaim("", s.fromSnapshot)
	f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
	s.selectNode(claim, "node-1")
	f.awaitHits(1)
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	s.deleteSnapshot()
	// The backoff before the sixth call spans more than two sweeps.
	f.awaitHits(6)
	if snap := s.getSnapshot(); snap == nil || !slices.Contains(snap.GetFinalizers(), source.SnapshotFinalizer) {
		t.Errorf("the snapshot is %v while a volume is made of it", snap)
	}
	f.clear()
	s.awaitSnapshotGone()
	s.awaitVolumeGone(claim)
	if n := s.wantSameRequests(claim); n < 7 {
		t.Errorf("%d CreateVolume, want at least 7", n)
	}
	calls := s.calls("CreateVolume", claim)
	if last := calls[len(calls)-1]; last.Code != "OK" {
		t.Errorf("the last CreateVolume: %s", last.Code)
	}
	s.wantOneCall("DeleteVolume", claim)
	s.unprovision(origin)
}

// A claim for a volume populator gets an event and no driver call.
func TestPopulatorClaimIsSkipped(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	claim := s.createClaim("", func(c *v1.PersistentVolumeClaim) {
		c.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Populator", Name: "it"}
	})
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioning, "Assuming an external populator will provision the volume")
	beside := s.boundClaim("-beside")
	s.wantNoCall("CreateVolume", claim)
	if e := s.Events(claim.Name, provisioner.ReasonProvisioningFailed); len(e) > 0 {
		t.Errorf("a warning: %s", e[0].Message)
	}
	s.unprovision(claim, beside)
}

// A deleted source reports which pending clone is blocking its deletion.
func TestSourceReportsPendingClone(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	src := s.boundClaim("-src")
	clone := rig.CloneOf(src.Name)
	s.awaitBound(s.createClaim("-clone", clone))
	misspelt := "no-such-class"
	hopeless := s.createClaim("-hopeless", clone, func(c *v1.PersistentVolumeClaim) { c.Spec.StorageClassName = &misspelt })
	s.deleteClaim(src)
	s.awaitEvent(src.Name, source.ReasonSourceKept, hopeless.Name)
	s.deleteClaim(hopeless)
	s.awaitVolumeGone(src)
}

// Another driver's external-provisioner periodically removes the finalizers from our sources. They are
// restored while CreateVolume is in progress.
func TestSourceFinalizersAreRestored(t *testing.T) {
	s := parallelTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	restored, cloned := s.delayedClaim("-restored", s.fromSnapshot), s.delayedClaim("-cloned", rig.CloneOf(origin.Name))
	var failing []*injected
	for _, claim := range []*v1.PersistentVolumeClaim{restored, cloned} {
		f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
		s.selectNode(claim, "node-1")
		f.awaitHits(1)
		failing = append(failing, f)
	}
	protected := func() bool {
		snap, now := s.getSnapshot(), s.Claim(origin.Namespace, origin.Name)
		return snap != nil && now != nil && slices.Contains(snap.GetFinalizers(), source.SnapshotFinalizer) && slices.Contains(now.Finalizers, source.CloneFinalizer)
	}
	if !protected() {
		t.Fatal("the sources are not protected")
	}
	snap := s.getSnapshot()
	snap.SetFinalizers(nil)
	_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
	s.must(err)
	s.patchClaim(origin, map[string]any{"metadata": map[string]any{"finalizers": []string{"kubernetes.io/pvc-protection"}}})
	s.await("the sources are protected again", protected)
	s.deleteSnapshot()
	failing[0].awaitHits(4)
	if !protected() {
		t.Error("a source is gone while a volume is made of it")
	}
	for _, f := range failing {
		f.clear()
	}
	s.awaitBound(restored)
	s.awaitBound(cloned)
	s.awaitSnapshotGone()
	s.unprovision(restored, cloned, origin)
}
