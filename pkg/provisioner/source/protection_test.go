package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestSnapshotIsProtectedDuringARestore(t *testing.T) {
	snap := snapshot()
	snap.Finalizers = []string{"first", "second"}
	r := newFixture(snap, content(), restore("a"))
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.advance(11 * minute) // two sweeps
		r.wantProtected(t, true, "while it is made")
		r.bind("a")
		r.advance(0)
		r.wantProtected(t, true, "bound, but not released")
		r.p.Release(snapRef, claimUID("a"))
		r.advance(0)
		r.wantProtected(t, false, "released")
		if got := r.get(snapID).GetFinalizers(); !slices.Equal(got, []string{"first", "second"}) {
			t.Errorf("the finalizers are %v", got)
		}
		if n := r.count("PUT volumesnapshots"); n != 2 {
			t.Errorf("%d updates, want 2", n)
		}
	})
}

func TestReleasedSnapshotIsFreedOnceItsClaimIsBound(t *testing.T) {
	r := newFixture(snapshot(), content(), restore("a"))
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.p.Release(snapRef, claimUID("a"))
		r.advance(minute)
		r.wantProtected(t, true, "the claim still waits")
		r.bind("a")
		r.advance(0)
		r.wantProtected(t, false, "bound")
	})
}

func TestSnapshotIsProtectedForTheLastOfMany(t *testing.T) {
	var objs []runtime.Object
	for i := range 20 {
		objs = append(objs, restore(fmt.Sprint(i)))
	}
	r := newFixture(append(objs, snapshot(), content())...)
	r.run(t, func(t *testing.T) {
		failed := make(chan error, 20)
		for i := range 20 {
			go func() { failed <- r.p.Protect(r.ctx, snapRef, claimUID(fmt.Sprint(i))) }()
		}
		for range 20 {
			if err := <-failed; err != nil {
				t.Error(err)
			}
		}
		for i := range 20 {
			r.wantProtected(t, true, "before the last")
			r.bind(fmt.Sprint(i))
			r.p.Release(snapRef, claimUID(fmt.Sprint(i)))
			r.advance(minute)
		}
		r.wantProtected(t, false, "after the last")
	})
}

// T9: the claim names its source in dataSourceRef alone, with or without a namespace. A claim in another
// namespace must not be able to block a deletion.
func TestClaimNeedsWhatDataSourceRefAloneNames(t *testing.T) {
	for _, namespace := range []*string{nil, new("ns")} {
		for _, where := range []string{"ns", "elsewhere"} {
			claim := restore("a")
			claim.Namespace = where
			claim.Spec.DataSource, claim.Spec.DataSourceRef.Namespace = nil, namespace
			needed := where == "ns"
			r := newFixture(protectedSnapshot(), content(), claim)
			r.run(t, func(t *testing.T) {
				r.advance(6 * minute)
				r.wantProtected(t, needed, fmt.Sprintf("a claim in %s, dataSourceRef.namespace %v", where, namespace))
				r.remove(key{Claim, where, "a"})
				r.advance(0)
				r.wantProtected(t, false, "the claim is gone")
			})
		}
	}
}

// base1507: the process is killed after adding the finalizer, and then the claim is deleted.
func TestFinalizerLeftByAKilledProcessIsSweptAway(t *testing.T) {
	r := newFixture(snapshot(), content(), restore("a"))
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.stop()
		r.remove(claimID("a"))
		r.start()
		r.advance(5 * minute)
		r.wantProtected(t, false, "an interval later")
		r.remove(snapID)
		if r.get(snapID) != nil {
			t.Error("the snapshot cannot be deleted")
		}
	})
}

func TestFinalizerGoesWithTheClaim(t *testing.T) {
	r := newFixture(protectedSnapshot(), content(), restore("a"))
	r.config = func(cfg *ProtectionConfig) { cfg.SweepInterval = 0 }
	r.run(t, func(t *testing.T) {
		r.wantProtected(t, true, "the claim waits")
		r.remove(claimID("a"))
		r.advance(0)
		r.wantProtected(t, false, "the claim is gone")
	})
}

func TestNothingIsSweptWithoutAnInterval(t *testing.T) {
	r := newFixture(protectedSnapshot(), content())
	r.config = func(cfg *ProtectionConfig) { cfg.SweepInterval = 0 }
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		r.wantProtected(t, true, "after an hour")
		if n := r.count("LIST volumesnapshots"); n != 0 {
			t.Errorf("%d lists", n)
		}
	})
}

// base1449, T8: snapshot and claim are deleted during the restore, which spans sweeps and a restart.
func TestIntentOfADeletedClaimKeepsTheSnapshot(t *testing.T) {
	r := newFixture(snapshot(), content(), restore("a"))
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.intent(snapRef, 1)
		r.remove(claimID("a"))
		r.remove(snapID)
		r.advance(11 * minute)
		r.wantProtected(t, true, "in progress")
		r.restart()
		r.advance(11 * minute)
		r.wantProtected(t, true, "in progress, by the journal alone")
		r.intent(snapRef, -1)
		r.p.Release(snapRef, claimUID("a"))
		r.advance(0)
		if r.get(snapID) != nil {
			t.Error("the snapshot is still there")
		}
	})
}

func TestIntentThatEndsWithoutReleaseIsNoticed(t *testing.T) {
	r := newFixture(blockedSource(), sourceVolume())
	r.config = func(cfg *ProtectionConfig) { cfg.SweepInterval = 0 }
	r.intent(srcRef, 1)
	r.run(t, func(t *testing.T) {
		r.advance(10 * minute)
		r.wantCloneProtected(t, true, "an intent needs it")
		r.intent(srcRef, -1)
		r.advance(recheckInterval)
		r.wantCloneProtected(t, false, "the intent has ended")
	})
}

// InUse is true until the journal is read. A terminating claim must be freed soon afterwards, not a minute
// later.
func TestSourceGoesOnceTheJournalIsRead(t *testing.T) {
	r := newFixture(blockedSource(), sourceVolume())
	r.intent(srcRef, 1)
	r.run(t, func(t *testing.T) {
		r.wantCloneProtected(t, true, "it is not known whether an intent needs it")
		r.intent(srcRef, -1)
		r.advance(5 * time.Second)
		r.wantCloneProtected(t, false, "the intent has ended")
	})
}

// An intent for an older object of the same name does not protect the new one.
func TestIntentIsForOneObject(t *testing.T) {
	r := newFixture(protectedSnapshot(), content())
	r.intent(Ref{Snapshot, "ns", "snap", "older"}, 1)
	r.run(t, func(t *testing.T) {
		r.wantProtected(t, false, "after the first sweep")
	})
}

// All drivers use the same finalizer names.
func TestSourcesOfOtherDriversAreLeftAlone(t *testing.T) {
	snap, con := snapshot(), content()
	snap.Finalizers, con.Spec.Driver = []string{SnapshotFinalizer}, otherDriver
	src, pv := sourceClaim(), sourceVolume()
	terminating(&src.ObjectMeta, CloneFinalizer)
	pv.Spec.CSI.Driver = otherDriver
	r := newFixture(snap, con, src, pv)
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		if !r.protected() || !r.has(srcID, CloneFinalizer) {
			t.Error("a finalizer of another driver's source is gone")
		}
	})
}

func TestSnapshotWithoutContentIsFreed(t *testing.T) {
	for name, unbind := range map[string]bool{"content gone": false, "never bound": true} {
		snap := protectedSnapshot()
		if unbind {
			snap.Status = nil
		}
		r := newFixture(snap)
		r.run(t, func(t *testing.T) { r.wantProtected(t, false, name) })
	}
}

func TestProtectRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(r *fixture)
		wantErr string
	}{
		"recreated": {func(r *fixture) { r.edit(snapID, func(u fakeapi.Object) { u.SetUID("newer") }) }, "recreated"},
		"being deleted": {func(r *fixture) {
			r.edit(snapID, func(u fakeapi.Object) { u.SetFinalizers([]string{"other"}) })
			r.remove(snapID)
		}, "ns/snap: it is being deleted"},
		"gone":            {func(r *fixture) { r.remove(snapID) }, "does not exist"},
		"not the leader":  {func(r *fixture) { r.lead(false) }, "leader"},
		"not to be read":  {func(r *fixture) { r.fault(forbid("GET volumesnapshots")) }, "grant"},
		"API server away": {func(r *fixture) { r.fault(unavailable("PUT volumesnapshots")) }, "updating the finalizers of VolumeSnapshot ns/snap"},
		"always changing": {func(r *fixture) {
			r.fault(failing("PUT volumesnapshots", apierrors.NewConflict(schema.GroupResource{}, "snap", errors.New("modified"))))
		}, "5 times"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(snapshot(), content())
			r.run(t, func(t *testing.T) {
				c.change(r)
				err := r.p.Protect(r.ctx, snapRef, "u")
				if err == nil || !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("got %v, want one that contains %q", err, c.wantErr)
				}
				r.advance(0)
				if _, free := r.p.reservations.beginRemoval(snapRef.key()); !free {
					t.Error("the source is still reserved")
				}
			})
		})
	}
}

func TestSnapshotBeingDeletedIsProtectedFurther(t *testing.T) {
	snap := snapshot()
	terminating(&snap.ObjectMeta, SnapshotFinalizer)
	r := newFixture(snap, content(), restore("a"), restore("b"))
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.bind("b")
		r.advance(6 * minute)
		r.wantProtected(t, true, "one left")
	})
}

func TestConflictsAreRetried(t *testing.T) {
	r := newFixture(snapshot(), content())
	r.run(t, func(t *testing.T) {
		n := 0
		r.fault(func(method, resource string) error {
			if n++; method == "PUT" && n < 8 {
				return apierrors.NewConflict(schema.GroupResource{Resource: resource}, "snap", errors.New("modified"))
			}
			return nil
		})
		r.protect(t, snapRef, "a")
		r.wantProtected(t, true, "after conflicts")
		r.locked(func() { n = 0 })
		r.p.Release(snapRef, claimUID("a"))
		r.advance(0)
		r.wantProtected(t, false, "after conflicts")
	})
}

// The permission is optional.
func TestSnapshotsThatMayNotBeUpdatedAreUsedUnprotected(t *testing.T) {
	const message = "may be deleted meanwhile"
	r := newFixture(snapshot(), content())
	r.run(t, func(t *testing.T) {
		r.fault(forbid("PUT volumesnapshots"))
		unprotected := func() {
			t.Helper()
			var open *Unprotected
			err := r.p.Protect(r.ctx, snapRef, claimUID("a"))
			if !errors.As(err, &open) || !strings.HasSuffix(err.Error(), "; grant the sidecar's ServiceAccount update on volumesnapshots.snapshot.storage.k8s.io") {
				t.Errorf("got %v", err)
			}
		}
		for range 3 {
			unprotected()
		}
		if n := r.logs(message); n != 1 {
			t.Errorf("it was logged %d times, want once", n)
		}
		r.fault(nil)
		r.protect(t, snapRef, "a")
		r.wantProtected(t, true, "granted")
		r.fault(forbid("PUT volumesnapshots"))
		r.p.Release(snapRef, claimUID("a"))
		r.advance(minute)
		r.wantProtected(t, true, "denied again")
		r.fault(nil)
		r.advance(5 * minute)
		r.wantProtected(t, false, "granted again")
		r.fault(forbid("PUT volumesnapshots"))
		unprotected()
		if n := r.logs(message); n != 2 {
			t.Errorf("it was logged %d times, want once more", n)
		}
	})
}

func TestClaimsMustBeProtected(t *testing.T) {
	r := newFixture(sourceClaim(), sourceVolume())
	r.run(t, func(t *testing.T) {
		r.fault(forbid("PUT persistentvolumeclaims"))
		if err := r.p.Protect(r.ctx, srcRef, "a"); !apierrors.IsForbidden(err) || !strings.HasSuffix(err.Error(), "; grant the sidecar's ServiceAccount update on persistentvolumeclaims") {
			t.Errorf("got %v", err)
		}
		r.fault(nil)
		r.protect(t, srcRef, "a")
		if !r.has(srcID, CloneFinalizer) || !r.has(srcID, "kubernetes.io/pvc-protection") {
			t.Errorf("the finalizers are %v", r.get(srcID).GetFinalizers())
		}
	})
}

func TestUnknownFieldsSurvive(t *testing.T) {
	src := untyped(sourceClaim())
	_ = unstructured.SetNestedField(src.Object, "kept", "spec", "fieldOfTheFuture")
	r := newFixture(src, sourceVolume())
	r.run(t, func(t *testing.T) {
		r.protect(t, srcRef, "a")
		if got, _, _ := unstructured.NestedString(untyped(r.get(srcID)).Object, "spec", "fieldOfTheFuture"); got != "kept" {
			t.Errorf("the field is %q", got)
		}
	})
}

// T26: the snapshot CRDs are installed after the start.
func TestSweepWithoutTheAPI(t *testing.T) {
	r := newFixture(protectedSnapshot(), content(), restore("a"), sourceClaim(), sourceVolume())
	r.fault(noSnapshotAPI)
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		r.remove(claimID("a"))
		r.protect(t, srcRef, "b") // cloning still works
		r.advance(minute)
		if n := r.logs("no VolumeSnapshots"); n != 1 || strings.Contains(r.log(), "Cannot") {
			t.Errorf("logged %d times, want once and nothing else:\n%s", n, r.log())
		}
		r.fault(nil)
		r.advance(5 * minute)
		r.wantProtected(t, false, "the API is there")
	})
}

func TestSweepWithoutPermission(t *testing.T) {
	r := newFixture(protectedSnapshot(), content())
	r.fail = forbid("LIST volumesnapshots")
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		if n := r.logs("grant the sidecar's ServiceAccount list on volumesnapshots"); n != 1 {
			t.Errorf("logged %d times, want once:\n%s", n, r.log())
		}
		r.fault(nil)
		r.advance(5 * minute)
		r.wantProtected(t, false, "granted")
	})
}

func TestSweepReadsAllPages(t *testing.T) {
	r := newFixture(content())
	for i := range pageSize + 3 {
		snap := snapshot()
		snap.Name, snap.Finalizers = fmt.Sprintf("snap-%04d", i), []string{SnapshotFinalizer, "other"}
		r.api.Add(snap)
	}
	r.run(t, func(t *testing.T) {
		for i := range pageSize + 3 {
			if name := fmt.Sprintf("snap-%04d", i); r.has(key{Snapshot, "ns", name}, SnapshotFinalizer) {
				t.Fatalf("%s still has its finalizer", name)
			}
		}
		if n := r.count("LIST volumesnapshots"); n != 2 {
			t.Errorf("%d lists, want 2", n)
		}
	})
}

func TestFollowerWritesNothing(t *testing.T) {
	r := newFixture(blockedSource(), sourceVolume(), protectedSnapshot(), content())
	r.leader = false
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		if !r.protected() || !r.has(srcID, CloneFinalizer) {
			t.Error("a follower removed a finalizer")
		}
		if n := r.count("GET volumesnapshots") + r.count("LIST volumesnapshots") + r.count("GET persistentvolumeclaims"); n != 0 {
			t.Errorf("a follower read %d times", n)
		}
		r.lead(true)
		r.advance(5 * minute)
		if r.protected() || r.has(srcID, CloneFinalizer) {
			t.Error("a leader did not remove the finalizers")
		}
	})
}

// One bad object must not stop the others.
func TestPanicBacksOff(t *testing.T) {
	bad, good := snapshot(), snapshot()
	bad.Name, bad.UID = "bad", "bad-uid"
	bad.Finalizers, good.Finalizers = []string{SnapshotFinalizer}, []string{SnapshotFinalizer}
	r := newFixture(bad, good, content())
	var calls atomic.Int32
	r.config = func(cfg *ProtectionConfig) {
		cfg.InUse = func(ref Ref) bool {
			if ref.Name == "bad" {
				if calls.Add(1) < 5 {
					panic("bad object")
				}
			}
			return false
		}
	}
	r.run(t, func(t *testing.T) {
		r.wantProtected(t, false, "the good one")
		if n := calls.Load(); n > 2 {
			t.Errorf("%d calls within a second", n)
		}
		r.advance(minute)
		if r.has(key{Snapshot, "ns", "bad"}, SnapshotFinalizer) {
			t.Error("the bad one was given up")
		}
		if r.logs("Caught a panic") != 4 {
			t.Errorf("the panics are not logged:\n%s", r.log())
		}
	})
}

func TestReleaseBeforeRun(t *testing.T) {
	r := newFixture(snapshot(), content())
	r.config = func(cfg *ProtectionConfig) { cfg.SweepInterval = 0 }
	r.run(t, func(t *testing.T) {
		r.stop()
		r.early = func(p *Protection) {
			if err := p.Protect(t.Context(), snapRef, "a"); err != nil {
				t.Error(err)
			}
			r.wantProtected(t, true, "protected")
			p.Release(snapRef, "a")
		}
		r.start()
		r.wantProtected(t, false, "released")
	})
}

func TestReleaseOfADeletedSource(t *testing.T) {
	r := newFixture()
	r.run(t, func(t *testing.T) {
		r.p.Release(snapRef, "a")
		r.p.Release(srcRef, "a")
		r.advance(time.Hour)
		if r.logs("Cannot") != 0 {
			t.Error(r.log())
		}
	})
}

// The finalizer is still visible between a removal's read and its write.
func TestProtectWaitsForARemovalInProgress(t *testing.T) {
	const request = 10 * time.Millisecond // before it is served, and again after
	r := newFixture(snapshot(), content())
	r.config = func(cfg *ProtectionConfig) { cfg.SweepInterval = 0 }
	r.run(t, func(t *testing.T) {
		r.protect(t, snapRef, "a")
		r.locked(func() { r.pause = func() { time.Sleep(request) } })
		r.p.Release(snapRef, "claim-a")
		// Read: the snapshot at 10ms, its content at 30ms. Written: at 50ms.
		r.advance(25 * time.Millisecond)
		r.protect(t, snapRef, "b") // would read at 35ms
		r.advance(time.Second)
		r.wantProtected(t, true, "a volume is made of it")
		if n := r.count("PUT volumesnapshots"); n != 3 {
			t.Errorf("%d updates, want 3: on, off and on", n)
		}
	})
}

func TestProtectWaitsNoLongerThanItsContext(t *testing.T) {
	r := newFixture(snapshot(), content())
	r.run(t, func(t *testing.T) {
		end, ok := r.p.reservations.beginRemoval(snapRef.key())
		if !ok {
			t.Fatal("the source is reserved")
		}
		defer end()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := r.p.Protect(ctx, snapRef, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

func TestConfigOfProtection(t *testing.T) {
	factory := fakeapi.NewInformers(newFixture().client)
	good := ProtectionConfig{
		DriverName: testDriver, Dynamic: newFixture().dynamic, InUse: func(Ref) bool { return false },
		Volumes: factory.Core().V1().PersistentVolumes(),
	}
	for name, change := range map[string]func(*ProtectionConfig){
		"":                   func(*ProtectionConfig) {},
		"DriverName":         func(c *ProtectionConfig) { c.DriverName = "" },
		"Dynamic":            func(c *ProtectionConfig) { c.Dynamic = nil },
		"Claims":             func(c *ProtectionConfig) { c.Claims = nil },
		"Volumes":            func(c *ProtectionConfig) { c.Volumes = nil },
		"InUse":              func(c *ProtectionConfig) { c.InUse = nil },
		"Threads":            func(c *ProtectionConfig) { c.Threads = -1 },
		"SweepInterval":      func(c *ProtectionConfig) { c.SweepInterval = -1 },
		"Timeout":            func(c *ProtectionConfig) { c.Timeout = -1 },
		"RetryIntervalStart": func(c *ProtectionConfig) { c.RetryIntervalStart = -1 },
		"RetryIntervalMax":   func(c *ProtectionConfig) { c.RetryIntervalStart, c.RetryIntervalMax = time.Second, time.Millisecond },
	} {
		cfg := good
		cfg.Claims = fakeapi.NewInformers(newFixture().client).Core().V1().PersistentVolumeClaims()
		change(&cfg)
		if _, err := NewProtection(cfg); (err != nil) != (name != "") || err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

func TestSweepLogsANetworkErrorOnce(t *testing.T) {
	r := newFixture()
	r.fault(failing("LIST volumesnapshots", errors.New("no route")))
	r.run(t, func(t *testing.T) {
		r.advance(time.Hour)
		if n := r.logs("Cannot sweep"); n != 1 {
			t.Errorf("logged %d times, want once:\n%s", n, r.log())
		}
	})
}
