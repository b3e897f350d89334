package hacontroller

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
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
	for cause, shown := range map[string]bool{"deleting pod ns/q": true, "deleting pod bank/db": false, "claim ns-2/data": false} {
		synctest.Test(t, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			s.failWrites("delete pods", errors.New(cause))
			s.failover()
			s.stop()

			want := "involves another namespace"
			if shown {
				want = cause
			}
			s.wantMessage("FailoverStepFailed p ", want)
		})
	}
}

// sentence is what an event of a sidecar says about a reason.
func sentence(r Reason) string {
	return move.Finding{Reason: r}.EventMessage(move.Subject{Sidecar: true})
}
