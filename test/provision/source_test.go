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
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// fill writes directly to the claim's volume.
func (s *scene) fill(claim *v1.PersistentVolumeClaim, text string) {
	s.t.Helper()
	data := filepath.Join(s.StateDir(), "volumes", volumeID(claim), "data")
	s.must(os.WriteFile(filepath.Join(data, "text"), []byte(text), 0o600))
}

func (s *scene) holds(claim *v1.PersistentVolumeClaim, text string) {
	s.t.Helper()
	got, err := s.VolumeFile(pvName(claim), "text")
	if err != nil || string(got) != text {
		s.t.Errorf("the volume of claim %s holds %q, %v, want %q", claim.Name, got, err, text)
	}
}

// A snapshot is protected only while it is being restored.
func TestSnapshotIsRestored(t *testing.T) {
	s := inWorld(t)
	s.class()
	origin := s.boundClaim("-origin")
	s.fill(origin, s.name)
	s.snapshot(origin, rig.Driver)
	claim := s.held("", s.fromSnapshot)
	f := s.failCreate(claim, simctl.Fault{Code: codes.Internal, Hang: true, Times: 1})
	s.selectNode(claim, "node-1")
	f.hits(1)
	if !slices.Contains(s.theSnapshot().GetFinalizers(), source.SnapshotFinalizer) {
		t.Error("the snapshot is not protected while a volume is made of it")
	}
	s.must(s.Driver.Release(s.ctx, f.id))
	s.bound(claim)
	s.holds(claim, s.name)
	s.await("the snapshot is protected no more", func() bool { return len(s.theSnapshot().GetFinalizers()) == 0 })
	s.deleteSnapshot()
	s.snapshotGone()
	s.unprovision(origin, claim)
}

// A clone has its source's data, and the source can be deleted afterwards.
func TestClaimIsCloned(t *testing.T) {
	s := inWorld(t)
	s.class()
	origin := s.boundClaim("-origin")
	s.fill(origin, s.name)
	claim := s.boundClaim("", rig.CloneOf(origin.Name))
	s.holds(claim, s.name)
	s.deleteClaim(origin)
	s.claimGone(origin)
	s.gone(origin)
	s.unprovision(claim)
}

// A source that is deleted during cloning is kept until the clone exists.
func TestSourceIsDeletedWhileItIsCloned(t *testing.T) {
	s := inWorld(t)
	s.class()
	origin := s.boundClaim("-origin")
	claim := s.held("", rig.CloneOf(origin.Name))
	f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
	s.selectNode(claim, "node-1")
	f.hits(1)
	s.deleteClaim(origin)
	f.hits(3)
	if now := s.Claim(origin.Namespace, origin.Name); now == nil || !slices.Contains(now.Finalizers, source.CloneFinalizer) {
		t.Errorf("the source is %v while it is cloned", now)
	}
	f.clear()
	s.bound(claim)
	s.claimGone(origin)
	s.gone(origin)
	s.unprovision(claim)
}

// The claim and the snapshot are deleted during a restore. The snapshot survives the finalizer sweeps
// until the replayed call succeeds, and the volume does not leak.
func TestProvisioner1449ClaimAndSnapshotDeletedWhileRestoring(t *testing.T) {
	s := inWorld(t)
	s.class()
	origin := s.boundClaim("-origin")
	s.snapshot(origin, rig.Driver)
	claim := s.held("", s.fromSnapshot)
	f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
	s.selectNode(claim, "node-1")
	f.hits(1)
	s.deleteClaim(claim)
	s.claimGone(claim)
	s.deleteSnapshot()
	// The backoff before the sixth call spans more than two sweeps.
	f.hits(6)
	if snap := s.theSnapshot(); snap == nil || !slices.Contains(snap.GetFinalizers(), source.SnapshotFinalizer) {
		t.Errorf("the snapshot is %v while a volume is made of it", snap)
	}
	f.clear()
	s.snapshotGone()
	s.gone(claim)
	if n := s.sameRequests(claim); n < 7 {
		t.Errorf("%d CreateVolume, want at least 7", n)
	}
	calls := s.calls("CreateVolume", claim)
	if last := calls[len(calls)-1]; last.Code != "OK" {
		t.Errorf("the last CreateVolume: %s", last.Code)
	}
	s.once("DeleteVolume", claim)
	s.unprovision(origin)
}

// A claim for a volume populator gets an event and no driver call.
func TestPopulatorsClaimIsLeftAlone(t *testing.T) {
	s := inWorld(t)
	s.class()
	claim := s.claim("", func(c *v1.PersistentVolumeClaim) {
		c.Spec.DataSourceRef = &v1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Populator", Name: "it"}
	})
	s.told(claim.Name, provisioner.ReasonProvisioning, "Assuming an external populator will provision the volume")
	beside := s.boundClaim("-beside")
	s.never("CreateVolume", claim)
	if e := s.Events(claim.Name, provisioner.ReasonProvisioningFailed); len(e) > 0 {
		t.Errorf("a warning: %s", e[0].Message)
	}
	s.unprovision(claim, beside)
}

// A deleted source reports which pending clone is blocking its deletion.
func TestSourceSaysForWhomItStays(t *testing.T) {
	s := inWorld(t)
	s.class()
	src := s.boundClaim("-src")
	clone := rig.CloneOf(src.Name)
	s.bound(s.claim("-clone", clone))
	misspelt := "no-such-class"
	hopeless := s.claim("-hopeless", clone, func(c *v1.PersistentVolumeClaim) { c.Spec.StorageClassName = &misspelt })
	s.deleteClaim(src)
	s.told(src.Name, source.ReasonSourceKept, hopeless.Name)
	s.deleteClaim(hopeless)
	s.gone(src)
}

// Another driver's external-provisioner periodically removes the finalizers from our sources. They are
// restored while CreateVolume is in progress.
func TestFoundA6_FinalizersOfSourcesComeBack(t *testing.T) {
	s := inWorld(t)
	s.class()
	origin := s.boundClaim("-origin")
	s.snapshot(origin, rig.Driver)
	restored, cloned := s.held("-restored", s.fromSnapshot), s.held("-cloned", rig.CloneOf(origin.Name))
	var failing []*injected
	for _, claim := range []*v1.PersistentVolumeClaim{restored, cloned} {
		f := s.failCreate(claim, simctl.Fault{Code: codes.Aborted})
		s.selectNode(claim, "node-1")
		f.hits(1)
		failing = append(failing, f)
	}
	protected := func() bool {
		snap, now := s.theSnapshot(), s.Claim(origin.Namespace, origin.Name)
		return snap != nil && now != nil && slices.Contains(snap.GetFinalizers(), source.SnapshotFinalizer) && slices.Contains(now.Finalizers, source.CloneFinalizer)
	}
	if !protected() {
		t.Fatal("the sources are not protected")
	}
	snap := s.theSnapshot()
	snap.SetFinalizers(nil)
	_, err := s.snapshots().Update(s.ctx, snap, metav1.UpdateOptions{})
	s.must(err)
	s.patchClaim(origin, map[string]any{"metadata": map[string]any{"finalizers": []string{"kubernetes.io/pvc-protection"}}})
	s.await("the sources are protected again", protected)
	s.deleteSnapshot()
	s.deleteClaim(origin)
	failing[0].hits(4)
	if !protected() {
		t.Error("a source is gone while a volume is made of it")
	}
	for _, f := range failing {
		f.clear()
	}
	s.bound(restored)
	s.bound(cloned)
	s.snapshotGone()
	s.claimGone(origin)
	s.unprovision(restored, cloned, origin)
}
