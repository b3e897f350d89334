package resizer

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var errDown = errors.New("connection refused")

// failPatch fails the nth patch of a resource. If applied, only the answer is lost.
func (f *fixture) failPatch(resource string, nth int32, applied bool) {
	f.onPatch(resource, func(n int32) (before, after error) {
		switch {
		case n != nth:
			return nil, nil
		case applied:
			return nil, errDown
		}
		return errDown, nil
	})
}

// writesOfAChange are the patches of an expansion, and those of a modification.
var writesOfAChange = map[string]struct {
	resource string
	nth      int32
}{"intent": {claims, 1}, "volume": {volumes, 1}, "result": {claims, 2}}

func TestNoCallWithoutItsRecord(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.onPatch(claims, func(int32) (before, after error) { return errDown, nil })
		f.start()
		f.advance(retryMax)
		f.wantCalls()
	})
}

func TestFirstReplyOutlivesAFailedWrite(t *testing.T) {
	for name, w := range writesOfAChange {
		for suffix, applied := range map[string]bool{" is refused": false, " is unanswered": true} {
			subtest(t, name+suffix, requested(2), func(f *fixture) {
				f.driver.set(behaviour{onNode: true, once: true})
				f.failPatch(w.resource, w.nth, applied)
				f.start()
				f.advance(retryMax)
				f.wantState(handedOver(2))
				f.wantCalls("expand 2")
			})
		}
	}
}

func TestModificationOutlivesAFailedWrite(t *testing.T) {
	for name, w := range writesOfAChange {
		for suffix, applied := range map[string]bool{" is refused": false, " is unanswered": true} {
			subtest(t, name+suffix, state{Class: "gold"}, func(f *fixture) {
				f.failPatch(w.resource, w.nth, applied)
				f.start()
				f.advance(retryMax)
				f.wantState(modified("gold"))
			})
		}
	}
}

func TestNeedOfTheNodeOutlivesTheLeader(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.driver.set(behaviour{onNode: true, once: true})
		f.failPatch(claims, 2, false)
		f.start()
		f.start()
		f.wantState(handedOver(2))
		f.wantCalls("expand 2", "expand 2")
	})
}

func TestUnrecordedResultIsReported(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.failPatch(volumes, 1, false)
			f.start()
			f.wantEvents("Warning Volume...Failed...updating PersistentVolume pv")
		})
	}
}

func TestConflictIsRetriedAtOnceAndSilently(t *testing.T) {
	for name, s := range eitherChange {
		for write, w := range writesOfAChange {
			subtest(t, name+", "+write, s, func(f *fixture) {
				f.beforePatch(w.resource, w.nth, func() {
					f.label()
					f.editVolume(func(*v1.PersistentVolume) {})
				})
				f.start()
				f.wantEvents("Normal...Successful")
				if calls := f.driver.takeCalls(); len(calls) != 1 {
					f.t.Errorf("calls %q, want one", calls)
				}
			})
		}
	}
}

func TestDriversErrorIsRecordedDespiteAConflict(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.driver.set(behaviour{err: answer(codes.Internal)})
			f.beforePatch(claims, 2, f.label)
			f.start()
			if got := f.state().Conditions; got != resizeError && got != modifyError {
				f.t.Errorf("conditions %q", got)
			}
		})
	}
}

func TestResultIsNotWrittenToANewClaim(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.beforePatch(claims, 2, func() {
			fakeapi.Delete[v1.PersistentVolumeClaim](f.api, "ns", "data")
			claim, _ := requested(1).objects()
			claim.UID = "claim-2"
			f.api.Add(claim)
		})
		f.start()
		f.wantState(state{Volume: 2})
	})
}

func TestLaggingCacheRepeatsNoCall(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.advance(time.Minute)
			f.conn.Lag = map[string]time.Duration{claims: time.Minute}
			f.start()
			f.advance(time.Hour)
			if calls := f.driver.takeCalls(); len(calls) != 1 || f.writes() != 3 {
				f.t.Errorf("calls %q and %d writes, want one and 3", calls, f.writes())
			}
		})
	}
}

// startStale starts a leader whose cache lacks, for a minute, the change of the claim to live.
func (f *fixture) startStale(live state) {
	f.advance(time.Minute)
	f.editClaim(func(c *v1.PersistentVolumeClaim) {
		claim, _ := live.objects()
		c.Spec, c.Status = claim.Spec, claim.Status
	})
	f.conn.Lag = map[string]time.Duration{claims: time.Minute}
	f.start()
}

// The previous leader has begun a call, and then the user has changed the request.
func TestStaleClaimHidesNoRunningCall(t *testing.T) {
	for name, c := range map[string]struct {
		cached, live state
		calls        []string
	}{
		"expansion":    {requested(5), state{Request: 2, Allocated: 5, Step: inProgress}, []string{"expand 5"}},
		"modification": {state{Class: "gold"}, state{Class: "silver", Target: "gold", Modify: modifyInProgress}, []string{"modify gold", "modify silver"}},
	} {
		subtest(t, name, c.cached, func(f *fixture) {
			f.startStale(c.live)
			f.wantCalls()
			f.advance(time.Hour)
			f.wantCalls(c.calls...)
		})
	}
}

func TestStaleClaimPutsNoErrorOnAFinishedOne(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.editVolume(func(pv *v1.PersistentVolume) {
			pv.Spec.CSI.ControllerExpandSecretRef = &v1.SecretReference{Namespace: "sys", Name: "gone"}
		})
		finished := state{Request: 2, Capacity: 2}
		f.startStale(finished)
		f.advance(time.Hour)
		f.wantState(finished)
	})
}

// Each object loses the only annotation that the cache shows.
func TestPatchesKeepWhatOthersWrote(t *testing.T) {
	test(t, state{Request: 2, Class: "gold", NoNodeExpansion: true, Conditions: "Unused"}, func(f *fixture) {
		health := &v1.VolumeHealthStatus{HealthConditions: []v1.VolumeHealthCondition{{Reason: "SlowDisk"}}}
		f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Annotations[v1.LastAppliedConfigAnnotation] = "claim" })
		f.editVolume(func(pv *v1.PersistentVolume) {
			pv.Annotations = map[string]string{v1.LastAppliedConfigAnnotation: "volume"}
		})
		f.driver.set(behaviour{onNode: true, takes: time.Second})
		f.start()
		f.editClaim(func(c *v1.PersistentVolumeClaim) { c.Status.HealthStatus = health })
		f.advance(time.Second)
		f.expandOnNode()
		f.advance(instant)
		f.wantState(state{Request: 2, Capacity: 2, Allocated: 2, Volume: 2, Class: "gold", Current: "gold", VolumeClass: "gold", Conditions: "Unused"})
		claim, pv := f.claim(), f.pv()
		if claim.Annotations[v1.LastAppliedConfigAnnotation] != "claim" || pv.Annotations[v1.LastAppliedConfigAnnotation] != "volume" {
			f.t.Errorf("annotations %v and %v", claim.Annotations, pv.Annotations)
		}
		if !equality.Semantic.DeepEqual(claim.Status.HealthStatus, health) {
			f.t.Errorf("health %v", claim.Status.HealthStatus)
		}
	})
}

func TestPatchesAddNoPlaceholder(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.start()
		if claim, pv := f.claim(), f.pv(); len(claim.Annotations) != 1 || len(pv.Annotations) != 0 {
			f.t.Errorf("annotations %v and %v", claim.Annotations, pv.Annotations)
		}
	})
}
