package hacontroller

import (
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestEvictGrace(t *testing.T) {
	for _, tc := range []struct {
		spec, limit, want time.Duration
	}{
		{-1, 30 * time.Second, 30 * time.Second},
		{5 * time.Second, 30 * time.Second, 5 * time.Second},
		{time.Hour, 30 * time.Second, 30 * time.Second},
		{0, 30 * time.Second, time.Second},
		{time.Hour, time.Millisecond, time.Second},
		{time.Hour, 1500 * time.Millisecond, time.Second},
	} {
		pod := aPod("p")
		if s := int64(tc.spec / time.Second); tc.spec >= 0 {
			pod.Spec.TerminationGracePeriodSeconds = &s
		}
		if got := evictGrace(pod, tc.limit); got != tc.want {
			t.Errorf("grace of %v capped at %v is %v, want %v", tc.spec, tc.limit, got, tc.want)
		}
	}
}

func TestClassifyEviction(t *testing.T) {
	gr := podsGVR.GroupResource()
	for name, tc := range map[string]struct {
		err   error
		want  Reason
		again bool
	}{
		"accepted":       {nil, "", false},
		"gone":           {apierrors.NewNotFound(gr, "p"), "", true},
		"replaced":       {apierrors.NewConflict(gr, "p", errors.New("UID")), "", true},
		"budget":         {budgetError(), ReasonDisruptionBudget, false},
		"overloaded":     {apierrors.NewTooManyRequests("slow down", 1), ReasonEvictionFailed, false},
		"several":        {apierrors.NewInternalError(errors.New("this pod has more than one PodDisruptionBudget")), ReasonDisruptionBudget, false},
		"internal":       {apierrors.NewInternalError(errors.New("etcd")), ReasonEvictionFailed, false},
		"forbidden":      {apierrors.NewForbidden(gr, "p", errors.New("namespace is terminating")), ReasonEvictionForbidden, false},
		"webhook, 429":   {webhookError(429), ReasonEvictionWebhook, false},
		"webhook, 404":   {webhookError(404), ReasonEvictionWebhook, false},
		"webhook, 409":   {webhookError(409), ReasonEvictionWebhook, false},
		"webhook down":   {apierrors.NewInternalError(errors.New(`failed calling webhook "drain.example.com": connection refused`)), ReasonEvictionWebhook, false},
		"policy":         {apierrors.NewForbidden(gr, "p", errors.New("ValidatingAdmissionPolicy 'a' with binding 'b' denied request: no")), ReasonEvictionWebhook, false},
		"no such answer": {errors.New("connection refused"), ReasonEvictionFailed, false},
	} {
		got, again := classifyEviction(tc.err)
		if got != tc.want || again != tc.again {
			t.Errorf("%s: %q, %v, want %q, %v", name, got, again, tc.want, tc.again)
		}
	}
}

func TestEvictionIsRetriedUntilTheBudgetAllowsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"), aPod("q", "a"))
		s.budgets["p"] = budgetError()
		s.failover()
		s.wantWrites(1, "evict q")
		s.wantWrites(0, "evict p")
		s.remove(podsGVR, "ns", "q")
		s.allow("p")
		advance(2 * time.Second)
		s.wantWrites(1, "evict p")
		s.remove(podsGVR, "ns", "p")
		synctest.Wait()
		s.stop()
		s.wantWrites(0, "delete", "fence")
	})
}

func TestEvictionNeverHitsTheReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.client.PrependReactor("create", "pods/eviction", raceOnce(func() {
			again := aPod("p", "a")
			again.UID, again.Spec.NodeName = "again", "n2"
			s.remove(podsGVR, "ns", "p")
			s.client.Add(again)
		}))
		s.failover()
		advance(time.Hour)
		s.stop()
		s.wrote("patch nodes n1")
		s.exists("p", true)
	})
}

// A new pod that tolerates the hold and fails starts a new operation on the same attachment.
func TestNewPodOnTheSameAttachmentIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.remove(podsGVR, "ns", "p")
		advance(time.Minute)
		again := aPod("again", "a")
		again.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
		s.client.Add(again)
		advance(time.Hour)
		s.wantWrites(0, "evict again")
		s.targets.set(targetsOf([]string{"a"}, "uid-again").byPV)
		s.signal("a")
		s.signal("a") // a duplicate changes nothing
		advance(10 * time.Second)
		s.stop()
		s.wantWrites(1, "evict again")
		s.wantWrites(0, "delete")
	})
}

// The Targeter withdraws pods while they stop normally, and names them again if they hang. The
// deadline does not restart.
func TestEvictionDeadlineOutlivesAWithdrawal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		closure := s.targets.byPV
		s.failover()
		s.targets.withdraw("a")
		advance(35 * time.Second)
		s.targets.set(closure)
		s.signal("a")
		advance(20 * time.Second)
		s.wantWrites(0, "fence")
		s.wantWrites(1, "evict")
		advance(6 * time.Second)
		s.stop()
		s.exists("p", false)
		s.exists("va-a-n1", false)
		s.wantEvents(1, "FailoverDone n1")
	})
}

func TestEvictionWithdrawnIsReportedWhenTheAttachmentGoes(t *testing.T) {
	for name, tc := range map[string]struct {
		after      time.Duration
		eventCount int
	}{
		"soon":       {20 * time.Second, 1},
		"much later": {24 * time.Hour, 0}, // unrelated to the operation
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
			s.failover()
			s.targets.withdraw("a")
			advance(tc.after)
			s.remove(podsGVR, "ns", "p")
			s.remove(vasGVR, "", "va-a-n1")
			synctest.Wait()
			s.stop()
			s.wantEvents(tc.eventCount, "FailoverDone n1")
			s.wantWrites(0, "fence", "delete")
		})
	}
}

// Each reconcile lists pods, and there are many changes while many pods move.
func TestChangesAreCollectedWhileEvictionsAreUnanswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		var lists atomic.Int32
		s.client.PrependReactor("list", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
			if !a.(clienttesting.ListAction).GetListRestrictions().Fields.Empty() {
				lists.Add(1)
			}
			return false, nil, nil
		})
		s.failover()
		advance(debounce)
		changes := func() int32 {
			before := lists.Load()
			for i := range 5 {
				fakeapi.Edit(s.client, "ns", "p", func(p *v1.Pod) { p.Labels = map[string]string{"n": strconv.Itoa(i)} })
				synctest.Wait()
			}
			return lists.Load() - before
		}
		if n := changes(); n != 5 {
			t.Errorf("%d reconciles for 5 changes", n)
		}
		s.hac.evicting.Add(1)
		if n := changes(); n != 0 {
			t.Errorf("%d immediate reconciles while an eviction is not answered", n)
		}
		before := lists.Load()
		advance(debounce)
		if n := lists.Load() - before; n != 1 {
			t.Errorf("%d reconciles after the debounce", n)
		}
		s.hac.evicting.Add(-1)
		s.editNode(func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionUnknown })
		synctest.Wait()
		s.wantWrites(1, "fence va-a-n1")
	})
}

func TestDeniedEvictionIsQuotedAndHoldsNoNode(t *testing.T) {
	const webhook = `drain.example.com\" denied the request: the operator moves it`
	for name, tc := range map[string]struct {
		denial error
		reason Reason
		quote  string
	}{
		"budget":       {budgetError(), ReasonDisruptionBudget, "budget db needs 2 healthy pods"},
		"webhook, 429": {webhookError(429), ReasonEvictionWebhook, webhook},
		"webhook, 500": {webhookError(500), ReasonEvictionWebhook, webhook},
		"webhook, 403": {webhookError(403), ReasonEvictionWebhook, webhook},
		"webhook, 404": {webhookError(404), ReasonEvictionWebhook, webhook},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
			s.budgets["p"] = tc.denial
			s.failover()
			advance(DefaultEvictDeadline - time.Second)
			s.held(true)
			s.wantEvents(0, "FailoverEnded")
			advance(time.Second)
			s.held(false)
			s.wantMessage("FailoverEnded p ", sentence(tc.reason))
			s.wantMessage("FailoverEnded p ", tc.quote)

			s.client.ClearActions()
			advance(10 * time.Minute)
			if n := countPrefix(s.requests(), "create pods/eviction"); n != int(10*time.Minute/evictRetryMax) {
				t.Errorf("%d dry runs in ten minutes", n)
			}
			s.wantEvents(1, "FailoverEnded")

			s.allow("p")
			advance(evictRetryMax)
			s.wrote("patch nodes n1", "patch nodes n1", "patch nodes n1", "evict p uid-p grace=30")
			s.held(true)
			s.wantEvents(0, "FailoverRefused")
		})
	}
}

func TestNodeThatFailsAfterADenialIsHeldAndFenced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.budgets["p"] = budgetError()
		s.failover()
		advance(2 * DefaultEvictDeadline)
		s.editNode(setUnknown)
		advance(time.Second)
		s.held(true)
		s.wantWrites(1, "fence", "delete pods p")
	})
}

// An operator that denies evictions deletes the pod in its own time.
func TestPodThatIsDeletedAfterADenialHasTimeToStop(t *testing.T) {
	for _, after := range []time.Duration{DefaultEvictDeadline - time.Second, 5 * DefaultEvictDeadline} {
		runCase(t, after.String(), func(t *testing.T) {
			s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
			s.budgets["p"] = webhookError(500)
			s.failover()
			advance(after)
			s.terminate(aPod("p"), new(int64(30)))
			advance(DefaultEvictDeadline - time.Second)
			s.wantWrites(0, "fence", "delete")
			advance(2 * time.Second)
			s.wantWrites(1, "fence", "delete pods p")
		})
	}
}

func TestOverrideIsAGracefulDeletionAtTheDeadline(t *testing.T) {
	budgets, both := []Option{WithOverridePDB()}, []Option{WithOverridePDB(), WithOverrideWebhooks()}
	for name, tc := range map[string]struct {
		denial  error
		opts    []Option
		deleted bool
	}{
		"budget":                  {budgetError(), budgets, true},
		"several budgets":         {apierrors.NewInternalError(errors.New("more than one PodDisruptionBudget")), budgets, true},
		"budget, not overridden":  {budgetError(), nil, false},
		"webhook":                 {webhookError(429), both, true},
		"webhook, not overridden": {webhookError(429), budgets, false},
		"throttled":               {apierrors.NewTooManyRequests("slow down", 1), both, false},
		"forbidden":               {apierrors.NewForbidden(podsGVR.GroupResource(), "p", errors.New("RBAC")), both, false},
	} {
		for _, fence := range []bool{false, true} {
			runCase(t, name+"/fence="+strconv.FormatBool(fence), func(t *testing.T) {
				s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
				s.budgets["p"] = tc.denial
				if fence {
					s.opts = append(s.opts, WithFencer(s.fencer))
				}
				s.start(tc.opts...)
				s.signal("a")
				advance(DefaultEvictDeadline - time.Second)
				s.wrote("patch nodes n1")
				advance(DefaultEvictDeadline)
				if !tc.deleted {
					s.wrote("patch nodes n1", "patch nodes n1")
					return
				}
				s.wrote("patch nodes n1", "stop p uid-p grace=30")
				s.wantMessage("FailoverEvicted p ", "Deleted gracefully although")
				advance(2 * time.Second) // it has not stopped
				s.exists("p", !fence)
			})
		}
	}
}

func TestBudgetIsOverriddenAtOnceForAPodThatIsNotReady(t *testing.T) {
	both := []Option{WithOverridePDB(), WithOverrideWebhooks()}
	for name, tc := range map[string]struct {
		denial         error
		opts           []Option
		ready, deleted bool
	}{
		"a budget":         {denial: budgetError(), opts: both, deleted: true},
		"several budgets":  {denial: apierrors.NewInternalError(errors.New("more than one PodDisruptionBudget")), opts: both, deleted: true},
		"the pod is ready": {denial: budgetError(), opts: both, ready: true},
		"no override":      {denial: budgetError()},
		"a webhook":        {denial: webhookError(429), opts: both},
	} {
		runCase(t, name, func(t *testing.T) {
			pod := aPod("p", "a")
			pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", Ready: tc.ready}}
			s := newFixture(t, aNode(true), []string{"a"}, pod)
			s.budgets["p"] = tc.denial
			s.start(tc.opts...)
			s.signal("a")
			advance(time.Second)
			if tc.deleted {
				s.wrote("patch nodes n1", "stop p uid-p grace=30")
			} else {
				s.wrote("patch nodes n1")
			}
		})
	}
}

func TestOverrideThatFailsHoldsNoNodeAndIsRetried(t *testing.T) {
	for want, repair := range map[string]func(*fixture){
		"evict p": func(s *fixture) { delete(s.budgets, "p") },
		"stop p":  func(s *fixture) { s.deletionDenial = nil },
	} {
		runCase(t, want, func(t *testing.T) {
			s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
			s.budgets["p"] = budgetError()
			s.deletionDenial = apierrors.NewForbidden(podsGVR.GroupResource(), "p", errors.New("it is protected"))
			s.failover(WithOverridePDB())
			advance(10 * time.Minute)
			s.wrote("patch nodes n1", "patch nodes n1")
			s.held(false)
			s.wantMessage("FailoverEnded p ", "it is protected")
			s.mu.Lock()
			repair(s)
			s.mu.Unlock()
			advance(evictRetryMax + DefaultEvictDeadline)
			s.wantWrites(1, want)
			s.held(true)
		})
	}
}
