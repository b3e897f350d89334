//go:build integration

package provision

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// awaitLeader waits until a replica leads.
func (s *scenario) awaitLeader() (leads *rig.Sidecar) {
	s.t.Helper()
	s.await("a replica leads", func() bool { leads = s.Leader(); return leads != nil })
	return leads
}

func (s *scenario) kill(replica *rig.Sidecar) {
	s.t.Helper()
	replica.Kill()
	s.awaitExit(replica)
}

// awaitExit waits for an expected exit of the replica.
func (s *scenario) awaitExit(replica *rig.Sidecar) {
	s.t.Helper()
	s.ended[replica] = true
	select {
	case <-replica.Done():
	case <-s.ctx.Done():
		s.t.Fatal("a replica does not end")
	}
}

// The leader is killed with volumes at various stages, and the next leader resumes each of them. The cases
// share one kill because a takeover is slow.
func TestLeaderIsKilled(t *testing.T) {
	s := serialTest(t)
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	kept, deleted, restored := s.delayedClaim("-stays"), s.delayedClaim("-leaves"), s.delayedClaim("-restored", s.fromSnapshot)
	all := []*v1.PersistentVolumeClaim{kept, deleted, restored}
	first := s.awaitLeader()

	backup := s.name + "-backup"
	backupID, err := s.Driver.CreateVolume(s.ctx, backup, 1<<30)
	s.must(err)
	s.restorePV(backup, backupID)
	s.awaitEvent(backup, provisioner.ReasonVolumeDeleteRefused, "may come from a backup")

	unbound := s.delayedClaim("-unbound")
	failingDelete := s.deleteBeforeBound(unbound)

	var slow []*injected
	for _, claim := range all {
		f := s.failCreate(claim, simctl.Fault{Hang: true, Effect: claim != restored})
		s.selectNode(claim, "node-1")
		f.awaitHits(1)
		slow = append(slow, f)
	}
	s.kill(first)
	began := time.Now()
	failingDelete.clear()
	for i, claim := range all {
		slow[i].clear()
		if claim != kept {
			s.deleteClaim(claim)
		}
	}
	t.Run("next leader creates the PersistentVolume", func(t *testing.T) {
		s := s.subtest(t)
		pv := s.awaitBound(kept)
		t.Logf("bound %v after the kill", time.Since(began))
		if s.awaitLeader() == first || pv.Spec.CSI.VolumeHandle != volumeID(kept) {
			t.Errorf("PersistentVolume %s refers to %s", pv.Name, pv.Spec.CSI.VolumeHandle)
		}
		s.wantSameRequests(kept)
		s.unprovision(kept)
	})
	t.Run("Provisioner486 deleted claim leaks no volume", func(t *testing.T) {
		s := s.subtest(t)
		s.removeKept(deleted)
		if n := s.wantSameRequests(deleted); n < 2 {
			t.Errorf("%d CreateVolume, want a replay after the kill", n)
		}
		s.wantOneCall("DeleteVolume", deleted)
	})
	// The next leader must not mistake this volume for one restored from a backup.
	t.Run("volume of a claim that was never bound is deleted", func(t *testing.T) { s.subtest(t).awaitVolumeGone(unbound) })
	// test/suites/killpoints also kills earlier, when the finalizer is the only trace of the claim.
	t.Run("the snapshot is free", func(t *testing.T) {
		s := s.subtest(t)
		s.await("the snapshot's finalizer is removed", func() bool { return len(s.getSnapshot().GetFinalizers()) == 0 })
		s.removeKept(restored)
		s.deleteSnapshot()
		s.awaitSnapshotGone()
		s.wantSameRequests(restored)
	})
	// A PersistentVolume from a backup has a stale UID in claimRef, so it is Released immediately. It is
	// kept until its claim exists and the user binds it as the event advises.
	t.Run("restored volume is kept for its claim", func(t *testing.T) {
		s := s.subtest(t)
		s.await("the next leader also refuses to delete it", func() bool {
			return len(s.Events(backup, provisioner.ReasonVolumeDeleteRefused)) >= 2
		})
		claim := s.createClaim("-backup", exported(backup))
		bind := fmt.Sprintf(`{"spec":{"claimRef":{"uid":"%s"}}}`, claim.UID)
		s.awaitEvent(backup, provisioner.ReasonVolumeDeleteRefused, bind)
		s.patchPV(backup, types.StrategicMergePatchType, bind)
		s.awaitBound(claim)
		if volumes, err := s.DriverVolumes(s.ctx); err != nil || volumes[backup].ID != backupID {
			t.Fatalf("the driver has %v, %v", volumes, err)
		}
		s.deleteClaim(claim)
		s.await("volume and PersistentVolume are gone", func() bool { return s.pv(backup) == nil })
	})
	s.unprovision(origin)
}

// deleteBeforeBound deletes the claim during CreateVolume. DeleteVolume fails until the returned fault is cleared.
func (s *scenario) deleteBeforeBound(claim *v1.PersistentVolumeClaim) *injected {
	s.t.Helper()
	slow := s.failCreate(claim, simctl.Fault{Hang: true, Effect: true})
	failing := s.inject(simctl.Fault{Method: "DeleteVolume", Volume: volumeID(claim), Code: codes.Internal})
	s.selectNode(claim, "node-1")
	slow.awaitHits(1)
	s.deleteClaim(claim)
	s.awaitClaimGone(claim)
	slow.clear()
	failing.awaitHits(1)
	return failing
}

// The leader is suspended until another replica has taken over and finished its work. When it resumes, it
// exits without creating or deleting a volume.
func TestPausedLeaderDoesNothingMore(t *testing.T) {
	s := serialTest(t)
	claims := []*v1.PersistentVolumeClaim{s.delayedClaim("-stays"), s.delayedClaim("-leaves")}
	old := s.awaitLeader()
	var slow []*injected
	for _, claim := range claims {
		f := s.failCreate(claim, simctl.Fault{Hang: true, Effect: true})
		s.selectNode(claim, "node-1")
		f.awaitHits(1)
		slow = append(slow, f)
	}
	s.must(old.Pause())
	s.await("the other replica leads", func() bool {
		for _, replica := range s.running() {
			if replica != old && replica.Get("/readyz") == nil {
				return replica.Leads()
			}
		}
		return false
	})
	for _, f := range slow {
		f.clear()
	}
	s.awaitBound(claims[0])
	s.awaitBound(claims[1])
	s.unprovision(claims[1])
	before := s.mutatingCalls()
	s.must(old.Continue())
	s.awaitExit(old)
	if n := s.mutatingCalls() - before; n > 0 {
		t.Errorf("%d calls to create or delete a volume after the old leader resumed", n)
	}
	for _, claim := range claims {
		s.wantSameRequests(claim)
	}
	s.unprovision(claims[0])
}

// mutatingCalls counts the calls that create and delete volumes.
func (s *scenario) mutatingCalls() int {
	s.t.Helper()
	counts, err := s.Driver.Counts(s.ctx)
	s.must(err)
	return counts["CreateVolume"] + counts["DeleteVolume"]
}

// A user deletes the journal during a CreateVolume. The journal is rewritten with all its records, so a
// later kill leaks nothing.
func TestJournalIsDeletedByHand(t *testing.T) {
	s := serialTest(t)
	first := s.awaitLeader()
	claim := s.delayedClaim("")
	slow := s.failCreate(claim, simctl.Fault{Hang: true, Effect: true})
	s.selectNode(claim, "node-1")
	slow.awaitHits(1)
	pages := s.Client.CoreV1().ConfigMaps(rig.SidecarNamespace)
	s.must(pages.DeleteCollection(s.ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: journal.LabelJournal}))
	s.createClass()
	beside := s.boundClaim("-beside")
	list, err := pages.List(s.ctx, metav1.ListOptions{LabelSelector: journal.LabelJournal})
	s.must(err)
	if len(list.Items) != 1 || list.Items[0].Data[string(claim.UID)] == "" {
		t.Fatalf("the journal after its deletion: %+v", list.Items)
	}
	s.kill(first)
	slow.clear()
	s.deleteClaim(claim)
	s.removeKept(claim)
	s.wantSameRequests(claim)
	s.unprovision(beside)
}

// The driver's socket disappears during a call, and a new replica starts meanwhile. No replica exits, and
// provisioning resumes when the driver returns.
func TestDriverOutage(t *testing.T) {
	s := serialTest(t)
	s.awaitLeader()
	claim := s.delayedClaim("")
	slow := s.failCreate(claim, simctl.Fault{Hang: true, Effect: true, Times: 1})
	s.selectNode(claim, "node-1")
	slow.awaitHits(1)
	s.must(s.Driver.DropSocket(s.ctx, 2*time.Second))
	before := len(s.running())
	_, err := s.StartSidecar(s.ctx)
	s.must(err)
	s.awaitBound(claim)
	s.wantSameRequests(claim)
	if now := len(s.running()); now != before+1 {
		t.Errorf("%d replicas run, want %d", now, before+1)
	}
	s.unprovision(claim)
	s.must(s.running()[before].Stop())
}
