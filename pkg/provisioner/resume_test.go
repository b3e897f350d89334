package provisioner

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// An inherited operation is finished whatever has happened to its claim. A class that is gone may
// have had the policy Retain.
func TestResume(t *testing.T) {
	mine := claim("claim-1", "uid-1-1", "class-1", ourName)
	class := storageClass("class-1", ourName, withPolicy(retain))
	boundTo := func(name string) *v1.PersistentVolumeClaim {
		c := mine.DeepCopy()
		c.Spec.VolumeName = name
		return c
	}
	for name, c := range map[string]struct {
		objects []runtime.Object
		// Expected: the calls of Provision, Abandoned in the last one, and the saved policy.
		calls     int
		abandoned bool
		policy    v1.PersistentVolumeReclaimPolicy
	}{
		"claim as it was":                            {objects: []runtime.Object{class, mine}, calls: 1, policy: retain},
		"claim gone":                                 {objects: []runtime.Object{class}, calls: 1, abandoned: true, policy: retain},
		"claim and class gone":                       {calls: 1, abandoned: true, policy: retain},
		"class gone":                                 {objects: []runtime.Object{mine}, calls: 1, policy: retain},
		"another claim of its name":                  {objects: []runtime.Object{class, claim("claim-1", "other", "", "")}, calls: 1, abandoned: true, policy: retain},
		"bound to another volume":                    {objects: []runtime.Object{class, boundTo("other")}, calls: 1, abandoned: true, policy: retain},
		"saved already":                              {objects: []runtime.Object{class, mine, pv(savedName, v1.VolumeAvailable, retain, ourName, claimed("uid-1-1"))}, policy: retain},
		"saved already, and claim gone":              {objects: []runtime.Object{class, pv(savedName, v1.VolumeAvailable, retain, ourName, claimed("uid-1-1"))}, policy: retain},
		"saved and bound already":                    {objects: []runtime.Object{class, boundTo(savedName), pv(savedName, v1.VolumeBound, retain, ourName, claimed("uid-1-1"))}, policy: retain},
		"bound to it, and its PersistentVolume lost": {objects: []runtime.Object{class, boundTo(savedName)}},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{objects: c.objects, stub: &stub{begun: []*v1.PersistentVolumeClaim{mine.DeepCopy()}}, noResync: true})
			f.advance(5)
			if c.abandoned && len(f.stub.asked()) > 0 {
				t.Error("the earlier process's call may be under way, and make the volume again once it is deleted")
			}
			f.advancePastLateCalls()
			asked := f.stub.asked()
			if len(asked) != c.calls || c.calls > 0 && asked[len(asked)-1].Abandoned != c.abandoned {
				t.Errorf("calls of Provision: %+v, want %d", asked, c.calls)
			}
			if got := f.stub.settleCalls(); !slices.Equal(got, []types.UID{"uid-1-1"}) || len(f.inProgress()) != 0 {
				t.Errorf("settled %v, in progress %v", got, f.inProgress())
			}
			var policy v1.PersistentVolumeReclaimPolicy
			if v := f.pvs()[savedName]; v != nil {
				policy = v.Spec.PersistentVolumeReclaimPolicy
			}
			if policy != c.policy {
				t.Errorf("saved with policy %q, want %q", policy, c.policy)
			}
			f.wantDeletes(0)
		})
	}
}

// Provision is not called either, because it too could recreate the volume.
func TestDeletionWaitsForLateCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := csiStub("h")
		m.begun = []*v1.PersistentVolumeClaim{claim("claim-1", "uid-1-1", "class-1", ourName)}
		m.remove = func(*v1.PersistentVolume) error {
			if got := m.settleCalls(); !slices.Equal(got, []types.UID{"uid-1-1"}) {
				t.Errorf("deleted while a late call may make it again: settled are %v", got)
			}
			return nil
		}
		f := newFixture(t, setup{objects: []runtime.Object{
			storageClass("class-1", ourName), pv(savedName, v1.VolumeReleased, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1")),
		}, stub: m, noResync: true})
		f.advancePastLateCalls()
		f.advance(5)
		if made, removed := m.calls(); made != 0 || removed != 1 || len(f.pvs()) > 0 {
			t.Errorf("%d calls of Provision, %d volumes deleted, left is %v", made, removed, f.pvs())
		}
	})
}

// A user deletes the PersistentVolume and keeps the volume, while a late call can take effect.
func TestResumeOfAVolumeThatIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := csiStub("h")
		m.begun = []*v1.PersistentVolumeClaim{claim("claim-1", "uid-1-1", "class-1", ourName)}
		f := newFixture(t, setup{objects: []runtime.Object{
			storageClass("class-1", ourName), pv(savedName, v1.VolumeAvailable, retain, ourName, csiVolume(ourName, "h"), claimed("uid-1-1")),
		}, stub: m, noResync: true})
		f.advance(5)
		f.deletePV(savedName)
		f.advancePastLateCalls()
		if made, removed := m.calls(); made+removed > 0 || len(m.settleCalls()) != 1 {
			t.Errorf("%d calls of Provision, %d volumes deleted, settled %v", made, removed, m.settleCalls())
		}
	})
}

// A PersistentVolume that we did not provision proves nothing, so the call is repeated. If it
// returns another volume, an event names that.
func TestResumeComparesTheVolume(t *testing.T) {
	mine := claim("claim-1", "uid-1-1", "class-1", ourName)
	bound := claim("claim-1", "uid-1-1", "class-1", ourName, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = savedName })
	byHand := func(handle string) *v1.PersistentVolume {
		return pv(savedName, v1.VolumeBound, retain, "", csiVolume(ourName, handle), claimed("uid-1-1"))
	}
	for name, c := range map[string]struct {
		there *v1.PersistentVolume
		claim *v1.PersistentVolumeClaim
		calls int
		left  bool
	}{
		"ours":                                     {there: pv(savedName, v1.VolumeBound, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1")), claim: mine},
		"by hand, of the volume":                   {there: byHand("h"), claim: mine, calls: 1},
		"by hand, of the volume, bound":            {there: byHand("h"), claim: bound, calls: 1},
		"by hand, of another volume":               {there: byHand("other"), claim: mine, calls: 1, left: true},
		"by hand, of another volume, bound":        {there: byHand("other"), claim: bound, calls: 1, left: true},
		"by hand, of another volume, claim gone":   {there: byHand("other"), calls: 1, left: true},
		"another provisioner's":                    {there: pv(savedName, v1.VolumeBound, del, otherName, csiVolume(otherName, "h"), claimed("uid-1-1")), claim: mine, calls: 1, left: true},
		"signed by us, and another driver's":       {there: pv(savedName, v1.VolumeBound, del, ourName, csiVolume(otherName, "h"), claimed("uid-1-1")), claim: mine, calls: 1, left: true},
		"signed by us, and another claim's volume": {there: pv(savedName, v1.VolumeBound, del, ourName, csiVolume(ourName, "other"), claimed("other")), claim: mine, calls: 1, left: true},
	} {
		runInBubble(t, name, func(t *testing.T) {
			onNode("node-2")(c.there)
			objects := []runtime.Object{storageClass("class-1", ourName), c.there}
			if c.claim != nil {
				objects = append(objects, c.claim)
			}
			m := csiStub("h")
			m.begun = []*v1.PersistentVolumeClaim{mine.DeepCopy()}
			f := newFixture(t, setup{objects: objects, stub: m, noResync: true})
			f.advancePastLateCalls()
			if made, _ := m.calls(); made != c.calls {
				t.Errorf("%d calls of Provision, want %d", made, c.calls)
			}
			f.wantDeletes(0)
			if left := f.hasEvent("may be left"); left != c.left {
				t.Errorf("an event names the volume: %v", left)
			}
			if v := f.pvs()[savedName]; v == nil || v.Spec.CSI.VolumeHandle != c.there.Spec.CSI.VolumeHandle {
				t.Errorf("what was there is now %+v", v)
			}
			if got := m.settleCalls(); !slices.Equal(got, []types.UID{"uid-1-1"}) || len(f.inProgress()) != 0 {
				t.Errorf("settled %v, in progress %v", got, f.inProgress())
			}
		})
	}
}

func TestResumeKeepsVolumeName(t *testing.T) {
	mine := claim("claim-1", "uid-1-1", "class-1", ourName)
	saved := pv("vol-1", v1.VolumeBound, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1"))
	bound := claim("claim-1", "uid-1-1", "class-1", ourName, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "vol-1" })
	for name, c := range map[string]struct {
		objects []runtime.Object
		calls   int
	}{
		"saved and bound":     {objects: []runtime.Object{bound, saved}},
		"saved, not bound":    {objects: []runtime.Object{mine, saved}},
		"saved, claim gone":   {objects: []runtime.Object{saved}},
		"bound, and lost":     {objects: []runtime.Object{bound}},
		"not saved":           {objects: []runtime.Object{mine}, calls: 1},
		"not saved, and gone": {calls: 1},
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := csiStub("h")
			m.begun, m.begunAs = []*v1.PersistentVolumeClaim{mine.DeepCopy()}, map[types.UID]string{"uid-1-1": "vol-1"}
			f := newFixture(t, setup{objects: append(c.objects, storageClass("class-1", ourName)), stub: m})
			f.advancePastLateCalls()
			made, removed := m.calls()
			if made != c.calls || removed != 0 {
				t.Errorf("%d calls of Provision, want %d; %d volumes deleted", made, c.calls, removed)
			}
			if pvs := f.pvs(); pvs[savedName] != nil || (pvs["vol-1"] == nil) != (name == "bound, and lost") {
				t.Errorf("PersistentVolumes %v", pvs)
			}
			if got := m.settleCalls(); !slices.Equal(got, []types.UID{"uid-1-1"}) || len(f.inProgress()) != 0 {
				t.Errorf("settled %v, in progress %v", got, f.inProgress())
			}
		})
	}
}

func TestResumeOfAClaimThatIsNotOursAnyMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mine := claim("claim-1", "uid-1-1", "class-1", ourName)
		now := mine.DeepCopy()
		now.Annotations[annotationBetaStorageProvisioner] = otherName
		f := newFixture(t, setup{objects: []runtime.Object{storageClass("class-1", ourName), now}, stub: &stub{begun: []*v1.PersistentVolumeClaim{mine}}})
		f.advance(3)
		f.wantProvisions(1)
		f.wantPVs(1)
	})
}

func TestRecordsFoundAfterStartAreResumed(t *testing.T) {
	runInBubble(t, "of a claim that has gone", func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{storageClass("class-1", ourName)}, noResync: true})
		f.advance(1)
		f.stub.later(claim("claim-1", "uid-1-1", "class-1", ourName))
		f.advancePastLateCalls()
		if v := f.pvs()[savedName]; v == nil || v.Spec.PersistentVolumeReclaimPolicy != del {
			t.Errorf("saved: %+v", v)
		}
		if len(f.stub.settleCalls()) != 1 {
			t.Errorf("settled: %v", f.stub.settleCalls())
		}
		f.release(savedName)
		f.advance(1)
		nothingRemembered(t, f)
	})
	runInBubble(t, "of a claim whose volume is made and cannot be saved", func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), noResync: true, before: failing("create", "persistentvolumes", 0)})
		f.advance(1)
		f.stub.later(claim("claim-1", "uid-1-1", "class-1", ourName))
		f.advance(1)
		f.wantProvisions(1)
	})
	runInBubble(t, "of a claim that is saved", func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), noResync: true})
		f.advance(1)
		f.stub.later(claim("claim-1", "uid-1-1", "class-1", ourName))
		f.advancePastLateCalls()
		if made, _ := f.stub.calls(); made != 1 || len(f.stub.settleCalls()) != 2 {
			t.Errorf("%d volumes made, settled %v", made, f.stub.settleCalls())
		}
	})
}

// unreadableStub fails the first calls of Begun.
type unreadableStub struct {
	*stub
	mu    sync.Mutex
	times int
}

func (u *unreadableStub) Begun(ctx context.Context, later func(*v1.PersistentVolumeClaim)) ([]*v1.PersistentVolumeClaim, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.times > 0 {
		u.times--
		return nil, errFake
	}
	return u.stub.Begun(ctx, later)
}

func TestUnreadableRecordsBlockProvisioningButNotDrain(t *testing.T) {
	for name, times := range map[string]int{"for a while": 3, "ever": 1 << 30} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{objects: oneClaim(), wrap: func(m *stub) Provisioner { return &unreadableStub{stub: m, times: times} }})
			f.advance(2) // it is tried again each period
			f.wantProvisions(0)
			f.advance(10)
			if made, _ := f.stub.calls(); (made == 1) != (times == 3) {
				t.Errorf("%d volumes made", made)
			}
			f.ctrl.Drain()
			f.advance(1)
			if !f.hasEnded() {
				t.Error("Run has not ended")
			}
		})
	}
}

func TestClaimDeletedBeforeStartIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), wrap: func(m *stub) Provisioner { return &unreadableStub{stub: m, times: 3} }})
		f.advance(2)
		if events := f.drainEvents(); len(events) != 1 {
			t.Errorf("events: %q, want one that says why it waits", events)
		}
		f.deleteClaim("claim-1")
		f.advance(10)
		nothingRemembered(t, f)
	})
}

func TestReleasedWaitsForTheRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{
			objects: []runtime.Object{pv("released", v1.VolumeReleased, del, ourName), pv("bound", v1.VolumeBound, del, ourName)},
			wrap:    func(m *stub) Provisioner { return &unreadableStub{stub: m, times: 3} },
		})
		f.advance(2)
		if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], ReasonVolumeFailedDelete) || !strings.Contains(events[0], "nothing is provisioned or deleted until this succeeds") {
			t.Errorf("events: %q, want one that says why it waits", events)
		}
		f.advance(10)
		f.wantDeletes(1)
		nothingRemembered(t, f)
	})
}

// drainingStub drains the controller during Begun, and returns after the informers have stopped.
type drainingStub struct {
	*stub
	drain chan func()
}

func (l *drainingStub) Begun(context.Context, func(*v1.PersistentVolumeClaim)) ([]*v1.PersistentVolumeClaim, error) {
	(<-l.drain)()
	time.Sleep(time.Minute)
	return nil, nil
}

func TestDrainedWhileRecordsAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drain := make(chan func(), 1)
		f := newFixture(t, setup{objects: oneClaim(), wrap: func(m *stub) Provisioner { return &drainingStub{stub: m, drain: drain} }})
		drain <- f.ctrl.Drain
		<-f.ended
		if made, _ := f.stub.calls(); f.err != nil || made != 0 {
			t.Errorf("%d volumes made, error %v", made, f.err)
		}
	})
}

// wantVolumeKept releases all PersistentVolumes, and checks that no volume is deleted.
func wantVolumeKept(t *testing.T, f *fixture, m *stub) {
	t.Helper()
	f.advance(5)
	for name := range f.pvs() { // as kube-controller-manager does where there is no claim
		f.release(name)
	}
	f.advance(5)
	if _, removed := m.calls(); removed != 0 {
		t.Error("the volume that was kept is deleted")
	}
}

// The previous leader provisioned a claim. A user has since deleted the claim and its
// PersistentVolume, and retained the volume. The new leader's cache still has the unbound claim.
func TestKeptVolumeOfAnOldClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := csiStub("kept")
		wantVolumeKept(t, newFixture(t, setup{
			objects: []runtime.Object{storageClass("class-1", ourName)}, stub: m, noResync: true,
			before: func(c *fakeapi.Server) {
				c.PrependReactor("list", "persistentvolumeclaims", func(clienttesting.Action) (bool, runtime.Object, error) {
					return true, &v1.PersistentVolumeClaimList{Items: []v1.PersistentVolumeClaim{*claim("claim-1", "uid-1-1", "class-1", ourName)}}, nil
				})
			},
		}), m)
	})
}

// The previous leader died after saving a PersistentVolume, which a user then retained and deleted.
// Our finalizer must stay until the inherited operation has seen the PersistentVolume.
func TestKeptVolumeOfARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := pv(savedName, v1.VolumeReleased, retain, ourName, csiVolume(ourName, "kept"), claimed("uid-1-1"), withFinalizers(Finalizer), terminating)
		m := csiStub("kept")
		m.begun = []*v1.PersistentVolumeClaim{claim("claim-1", "uid-1-1", "class-1", ourName)}
		f := newFixture(t, setup{objects: []runtime.Object{storageClass("class-1", ourName), v}, stub: m, noResync: true,
			before: failing("get", "persistentvolumeclaims", 1), // so that the PersistentVolume is reconciled first
		})
		time.Sleep(2 * defaultRetry)
		wantVolumeKept(t, f, m)
	})
}
