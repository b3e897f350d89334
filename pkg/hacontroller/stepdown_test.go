package hacontroller

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func anOperatorsPod(name string, pvs ...string) *v1.Pod {
	pod := aPod(name, pvs...)
	pod.OwnerReferences[0].APIVersion, pod.OwnerReferences[0].Kind = "databases.example.com/v1", "Cluster"
	return pod
}

func TestOperatorsPodIsTerminatingBeforeItIsForceDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, anOperatorsPod("p", "a"))
		s.failover()
		defer s.stop()
		advance(move.StepDownTime - time.Second)
		s.wantWrites(1, "stop p uid-p")
		// Kubernetes or the operator may remove a Failed pod at once.
		if pod := fakeapi.Get[v1.Pod](s.client, "ns", "p"); pod == nil || pod.Status.Phase != v1.PodRunning {
			t.Errorf("the pod is gone or has ended: %+v", pod)
		}
		advance(2 * time.Second)
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

func TestTimeToStepDownBeginsAfterTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, anOperatorsPod("p", "a"))
		s.failWrites("fence", errors.New("the storage is busy"))
		s.failover()
		advance(time.Minute)
		s.stop()
		s.wantWrites(0, "stop")
		s.exists("p", true)
	})
}

func TestDeniedGracefulDeletionDoesNotKeepAFencedPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, anOperatorsPod("p", "a"))
		s.deletionDenial = webhookError(http.StatusForbidden)
		s.failover()
		advance(2 * move.StepDownTime)
		s.stop()
		s.wantWrites(2, "patch pods/status") // as disrupted, and then as Failed
		s.exists("p", false)
	})
}

func TestPodsWithNothingToStepDownFromAreDeletedAtOnce(t *testing.T) {
	pending := anOperatorsPod("p", "a")
	pending.Status.Phase = v1.PodPending
	for name, pod := range map[string]*v1.Pod{"it has not started": pending, "it has no operator": aPod("p", "a")} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, pod)
			s.failover()
			s.stop()
			s.exists("p", false)
		})
	}
}

func TestTimeToStepDownIsNotUsedUpByAWaitForKubernetes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := fullNode(t, false)
		s.changePod(func(p *v1.Pod) { p.OwnerReferences = anOperatorsPod("p").OwnerReferences })
		s.taintNoExecute("example.com/broken")
		s.signal("a")
		s.wantPodFor(2 * move.StepDownTime)
		s.changePod(markedForEviction, deletedGracefully)
		s.wantPodFor(move.StepDownTime - time.Second)
		advance(2 * time.Second)
		s.exists("p", false)
	})
}
