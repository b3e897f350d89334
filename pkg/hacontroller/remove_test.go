package hacontroller

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// An admission webhook may answer 409 for a pod
// that is there.
func TestConflictOnDeleteIsNoHotLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		attempts := 0
		s.before = func(line string) error {
			if strings.HasPrefix(line, "delete pods") {
				attempts++
				return apierrors.NewConflict(podsGVR.GroupResource(), "p", errors.New("denied by a webhook"))
			}
			return nil
		}
		s.failover()
		advance(10 * time.Minute)
		s.stop()
		if attempts < 5 || attempts > 100 {
			t.Errorf("%d deletions in ten minutes", attempts)
		}
		if n := s.eventCount("FailoverStepFailed p "); n < 2 || n > 10 {
			t.Errorf("reported %d times", n)
		}
	})
}

func TestPermissionToMarkPodsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.failWrites("patch pods/status", apierrors.NewForbidden(podsGVR.GroupResource(), "p", nil))
		s.failover()
		s.stop()
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

func TestPodsAreMarkedAsDisrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := aPod("p", "a")
		pod.Finalizers = []string{"example.com/look"}
		s := newFixture(t, aNode(false), []string{"a"}, pod)
		s.failover()
		marked := fakeapi.Get[v1.Pod](s.client, "ns", "p")
		s.stop()
		status := marked.Status
		if status.Phase != v1.PodFailed || len(status.Conditions) != 1 || status.Conditions[0].Type != v1.DisruptionTarget ||
			status.Conditions[0].Status != v1.ConditionTrue || status.Conditions[0].Reason != DisruptionReason {
			t.Errorf("status %+v", status)
		}
	})
}

// A pod that succeeds during the fence keeps its phase, however late that is noticed.
func TestSucceededPodIsNotMarkedFailed_D8(t *testing.T) {
	succeed := func(s *fixture) {
		fakeapi.Edit(s.client, "ns", "p", func(p *v1.Pod) { p.Status.Phase = v1.PodSucceeded })
	}
	for name, tc := range map[string]struct {
		before func(*fixture)
		exists bool
	}{
		"while it is fenced": {func(s *fixture) {
			s.after = func(line string) error {
				if line == "fence va-a-n1" {
					succeed(s)
				}
				return nil
			}
		}, true},
		"after the last read": {func(s *fixture) {
			s.client.PrependReactor("patch", "pods", raceOnce(func() { succeed(s) }))
		}, true},
		"while it is being deleted": {func(s *fixture) {
			s.after = func(line string) error {
				if line == "fence va-a-n1" {
					fakeapi.Edit(s.client, "ns", "p", func(p *v1.Pod) {
						now, grace := metav1.Now(), int64(30)
						p.Status.Phase, p.DeletionTimestamp, p.DeletionGracePeriodSeconds = v1.PodSucceeded, &now, &grace
					})
				}
				return nil
			}
		}, false},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			tc.before(s)
			s.failover()
			advance(time.Minute)
			s.stop()
			s.wantWrites(0, "patch pods/status")
			s.exists("p", tc.exists)
			s.exists("va-a-n1", false)
		})
	}
}

func TestOperationWaitsForFinalizers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := aPod("p", "a")
		pod.Finalizers = []string{"example.com/keep"}
		s := newFixture(t, aNode(false), []string{"a"}, pod)
		s.failover()
		advance(25 * time.Minute)
		s.wantWrites(1, "delete pods")
		s.wantWrites(0, "delete volumeattachments")
		s.wantEvents(1, "FailoverRefused p ")
		s.remove(podsGVR, "ns", "p")
		synctest.Wait()
		s.stop()
		s.exists("va-a-n1", false)
	})
}

func TestDeletionIsReportedIfTheOwnerDeletesTheFailedPodFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.client.PrependReactor("delete", "pods", raceOnce(func() { s.remove(podsGVR, "ns", "p") }))
		s.failover()
		s.stop()
		s.wantEvents(1, "ForceDeleted p ")
	})
}

// A cache may still show a pod that is gone, also after ha-sidecar has deleted and reported it.
func TestDeletionIsNotReportedForAPodThatWasGoneBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.client.PrependReactor("patch", "pods", raceOnce(func() { s.remove(podsGVR, "ns", "p") }))
		s.failover()
		s.stop()
		s.exists("va-a-n1", false)
		s.wantEvents(0, "ForceDeleted p ")
	})
}
