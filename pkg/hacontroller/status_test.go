package hacontroller

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (s *fixture) operations() (moves []status.Move) {
	for _, m := range s.hac.Progress() {
		moves = append(moves, m.Word(move.Subject{}))
	}
	return moves
}

// wantOperation checks the only operation: its step and reason, and a part of its message. "" is for none.
func (s *fixture) wantOperation(want, message string) {
	s.t.Helper()
	synctest.Wait()
	var got, full string
	for _, m := range s.operations() {
		got, full = got+strings.TrimSpace(string(m.Step)+" "+m.Reason), m.Message
	}
	if got != want || !strings.Contains(full, message) || message == "" && full != "" {
		s.t.Errorf("the operation is %q with %q, want %q with %q", got, full, want, message)
	}
}

func (s *fixture) keepAttachment() {
	fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Finalizers = []string{"attacher"} })
}

func TestOperationsFollowAnEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.budgets["p"] = budgetError()
		s.failWrites("patch nodes", errors.New("etcd is busy"))
		began := time.Now()
		s.failover()
		s.wantOperation("Holding", "etcd is busy")
		s.failWrites("nothing", nil)
		advance(time.Second)
		s.wantOperation("Evicting DisruptionBudget", "The disruption budget db needs 2 healthy pods")
		if m := s.operations()[0]; fmt.Sprint(m.Node, m.Pods, m.Volumes) != "n1[ns/p] [a]" || !m.Since.Equal(began) {
			t.Errorf("%+v", m)
		}
		s.allow("p")
		advance(evictRetryMax)
		s.wantOperation("Evicting", "")
		s.remove(podsGVR, "ns", "p")
		s.wantOperation("Detaching", "")
		s.remove(vasGVR, "", "va-a-n1")
		s.wantOperation("", "")
	})
}

func TestConflictIsNoErrorOfAnOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.failWrites("patch nodes", apierrors.NewConflict(v1.Resource("nodes"), "n1", errors.New("the object has been modified")))
		s.failover()

		if m := s.operations()[0]; m.Step != status.Holding || m.Message != "" {
			t.Errorf("%+v", m)
		}
	})
}

func TestOperationsFollowAFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := aPod("p", "a")
		pod.Finalizers = []string{"example.com/keep"}
		s := newFixture(t, aNode(false), []string{"a"}, pod)
		s.keepAttachment()
		s.fencer.failures = 1
		s.failover()
		s.wantOperation("Fencing", "the array is busy")
		advance(fenceRetryBase)
		s.wantOperation("Deleting PodFinalizers", "finalizers")
		s.remove(podsGVR, "ns", "p")
		s.wantOperation("Detaching", "")

		began := s.operations()[0].Since
		s.stop()
		advance(time.Minute)
		s.failover()
		s.wantOperation("Detaching", "")
		if since := s.operations()[0].Since; !since.Equal(began) {
			t.Errorf("the next leader dates the move %v, want %v", since, began)
		}
	})
}

func TestOperationShowsARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.start()
		s.signal("a")
		s.wantOperation("Refused NoFence", "no fence is available")
		s.targets.withdraw("a")
		advance(DefaultReconcileInterval)
		s.wantOperation("", "")
	})
}

func TestOperationShowsTheDenialThatItWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"), aPod("q", "a"), aPod("r", "a"))
		s.budgets["p"], s.budgets["q"] = budgetError(), webhookError(400)
		s.failover()
		s.wantOperation("Evicting DisruptionBudget", "needs 2 healthy pods")
		s.remove(podsGVR, "ns", "p")
		s.wantOperation("Evicting EvictionWebhook", "drain.example.com")
		s.remove(podsGVR, "ns", "q")
		s.wantOperation("Evicting", "")
	})
}

func TestWithdrawnOperationIsUnderWayOnceItsPodsHaveLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.start()
		s.signal("a")
		advance(2 * DefaultEvictDeadline)
		s.wantOperation("Evicting PodCannotStop", "has not stopped in time")
		s.targets.withdraw("a")
		advance(DefaultReconcileInterval)
		s.wantOperation("", "")
		s.remove(podsGVR, "ns", "p")
		advance(DefaultReconcileInterval)
		s.wantOperation("Detaching", "")
	})
}

func (s *fixture) lastMove(pv string) string {
	return fakeapi.Get[v1.PersistentVolume](s.client, "", pv).Annotations[status.AnnotationLastMove]
}

// Later versions must read this record as it is.
func TestLastMoveHasFormatVersion1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, reports("h-a")), []string{"a", "b"}, aPod("p", "a", "b"))
		s.failover(WithMoveRecords())
		next := aPod("p", "a", "b")
		next.UID, next.Spec.NodeName, next.Status.Phase = "uid-next", "n2", v1.PodPending
		s.client.Add(next)
		advance(1500 * time.Millisecond)
		s.editNode(reports())
		synctest.Wait()
		const want = `{"began":"2000-01-01T00:00:00Z","ended":"2000-01-01T00:00:01.5Z","failure":"DeadNode","way":"Fence","from":"n1","fenced":"2000-01-01T00:00:00Z","to":"n2","pods":["ns/p"]}`
		if a, b := s.lastMove("a"), s.lastMove("b"); a != want || b != want {
			t.Errorf("the records are\n%s\n%s, want\n%s", a, b, want)
		}
	})
}

func TestLastMoveNamesTheFailureAndTheWay(t *testing.T) {
	leave := func(s *fixture) {
		s.remove(podsGVR, "ns", "p")
		s.remove(vasGVR, "", "va-a-n1")
	}
	setNode := func(s *fixture, node *v1.Node) {
		s.editNode(func(n *v1.Node) { n.Spec.Taints, n.Status.Conditions = node.Spec.Taints, node.Status.Conditions })
		advance(DefaultReconcileInterval)
	}
	for name, tc := range map[string]struct {
		node          *v1.Node
		fence         bool
		before, after func(*fixture)
		want          string
	}{
		"evicted":                 {node: aNode(true), after: leave, want: "LostPath Eviction"},
		"evicted, and stuck":      {node: aNode(true), fence: true, want: "LostPath Fence"},
		"evicted, and it dies":    {node: aNode(true), fence: true, after: func(s *fixture) { setNode(s, aNode(false)) }, want: "LostPath Fence"},
		"fenced":                  {node: aNode(false), fence: true, want: "DeadNode Fence"},
		"shut down":               {node: aNode(false, shutDown), want: "DeadNode MachineOff"},
		"switched off":            {node: aNode(false, switchedOff), want: "DeadNode PowerFence"},
		"off, and the fence down": {node: aNode(false, shutDown), fence: true, before: func(s *fixture) { s.fencer.failures = 100 }, want: "DeadNode MachineOff"},
		"on again before the detach": {node: aNode(false, switchedOff), before: (*fixture).keepAttachment, want: "DeadNode PowerFence", after: func(s *fixture) {
			setNode(s, aNode(true))
			s.remove(vasGVR, "", "va-a-n1")
		}},
		"back, and then evicted": {node: aNode(false), want: "LostPath Eviction", after: func(s *fixture) {
			setNode(s, aNode(true))
			leave(s)
		}},
		"denied, recovered, and then updated": {node: aNode(true), before: func(s *fixture) { s.budgets["p"] = budgetError() }, want: " ", after: func(s *fixture) {
			s.targets.withdraw("a")
			advance(time.Minute)
			leave(s)
		}},
		"never fenced, and removed by a user": {node: aNode(false), fence: true, before: func(s *fixture) { s.fencer.failures = 100 }, after: leave, want: " "},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, tc.node, []string{"a"}, aPod("p", "a"))
			if s.opts = append(s.opts, WithMoveRecords()); tc.fence {
				s.opts = append(s.opts, WithFencer(s.fencer))
			}
			if tc.before != nil {
				tc.before(s)
			}
			s.start()
			if s.signal("a"); tc.after != nil {
				tc.after(s)
			}
			advance(2 * DefaultEvictDeadline)
			s.wantEvents(1, "FailoverDone")
			var past status.PastMove
			if _ = json.Unmarshal([]byte(s.lastMove("a")), &past); fmt.Sprintf("%s %s", past.Failure, past.Way) != tc.want {
				t.Errorf("the record is %q, want %q", s.lastMove("a"), tc.want)
			}
		})
	}
}

func TestMoveEndsThoughItCannotBeRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.failWrites("patch persistentvolumes", errors.New("forbidden"))
		s.failover(WithMoveRecords())
		advance(time.Minute)
		s.wantEvents(1, "FailoverDone")
		if s.wantOperation("", ""); s.lastMove("a") != "" {
			t.Errorf("the record is %q", s.lastMove("a"))
		}
	})
}
