package hacontroller

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestStepsThatAreForbiddenAreReported(t *testing.T) {
	for verb, about := range map[string]string{
		"patch nodes": "p", "patch volumeattachments": "p", "delete pods": "p", "delete volumeattachments": "va-a-n1",
	} {
		runCase(t, verb, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			s.failWrites(verb, apierrors.NewForbidden(podsGVR.GroupResource(), "p", errors.New("RBAC")))
			s.failover()
			advance(time.Hour)
			s.stop()
			if n := s.eventCount("FailoverStepFailed " + about + " "); n < 1 || n > 12 {
				t.Errorf("reported %d times in an hour: %q", n, s.events)
			}
		})
	}
}

// Events expire after an hour, so a lasting refusal is reported again.
func TestALastingRefusalIsReportedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.start() // without a fence
		s.signal("a")
		advance(6*time.Hour + time.Minute)
		s.stop()
		if n := s.eventCount("FailoverRefused p "); n < 6 || n > 13 {
			t.Errorf("reported %d times in six hours", n)
		}
	})
}

func TestFailedStepShowsNothingOfAnotherNamespace(t *testing.T) {
	for namespace, want := range map[string]string{"ns": "the webhook is down", "bank": "involves another namespace", "ns-2": "involves another namespace"} {
		synctest.Test(t, func(t *testing.T) {
			p, q := aPod("p", "a"), aPod("q", "b")
			s := newFixture(t, aNode(false), []string{"a"}, p)

			q.Namespace = namespace
			objects := aVolume("b")
			objects[1].(*v1.PersistentVolumeClaim).Namespace = namespace
			s.client.Add(append(objects, q)...)
			closure := append(targetsOf([]string{"a"}, p.UID).byPV["a"], targetsOf([]string{"b"}, q.UID).byPV["b"]...)
			s.targets.set(map[string][]volume.Target{"a": closure, "b": closure})

			s.failWrites("delete pods", errors.New("the webhook is down"))
			s.failover()
			s.stop()

			s.wantMessage("FailoverStepFailed p ", want)
		})
	}
}

// sentence is what an event of a sidecar says about a reason.
func sentence(r Reason) string {
	return move.Finding{Reason: r}.EventMessage(move.Subject{Sidecar: true})
}
