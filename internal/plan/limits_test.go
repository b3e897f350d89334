package plan_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestRate(t *testing.T) {
	w := plantest.New("node n1", "node n2", "node n3", "policy moves-per-minute=3")
	for i := range 5 {
		w.Add(fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n1 uses=v%d", i, i),
			fmt.Sprintf("attached v%d n1", i), fmt.Sprintf("verdict v%d n1", i))
	}
	moves := func() (moved []string) {
		for _, a := range w.Decide().Answers {
			if a.Action == move.Permits {
				moved = append(moved, a.PV)
			} else if a.Primary().Reason != move.RateLimited || !a.Due.After(w.Now) || a.Due.After(w.Now.Add(time.Minute)) {
				t.Errorf("%s: %v, requeue at %s", a.PV, codes(a), a.Due)
			}
		}
		return moved
	}
	for _, step := range []struct {
		after time.Duration
		want  int
	}{{0, 3}, {0, 3}, {59 * time.Second, 3}, {time.Second, 5}, {time.Hour, 5}} {
		w.Now = w.Now.Add(step.after)
		if got := moves(); len(got) != step.want {
			t.Fatalf("after %s: %v move, want %d", w.Now.Sub(plantest.Noon), got, step.want)
		}
	}
}

// More pods in one closure than the rate allows in a
// minute must not wait for ever.
func TestLargeClosureGoesAlone(t *testing.T) {
	w := plantest.New("node n1", "node n2", "node n3", "policy moves-per-minute=2", "volume big modes=RWX", "volume small")
	w.Add("pod s-0 on=n1 uses=small", "attached small n1", "attached big n1", "verdict small n1")
	for i := range 5 {
		w.Add(fmt.Sprintf("pod big-%d on=n1 uses=big", i))
	}
	w.Decide()
	w.Now = w.Now.Add(time.Second)
	w.Add("verdict big n1")
	wantAnswer(t, w.Decide(), "big", move.Delays)
	w.Now = w.Now.Add(time.Minute)
	wantAnswer(t, w.Decide(), "big", move.Permits)
}

// TestRecreatedPodsAreNotMovedInALoop reports the volume inaccessible from
// wherever its pod is made again: a few moves, then fewer and fewer.
func TestRecreatedPodsAreNotMovedInALoop(t *testing.T) {
	w := plantest.New("node n0", "node n1", "node n2", "volume data", "policy max-failing-nodes=100%")
	moves, incarnation := 0, 0
	for second := range 3600 {
		w.Now = plantest.Noon.Add(time.Duration(second) * time.Second)
		node := fmt.Sprintf("n%d", incarnation%2)
		w.Add(fmt.Sprintf("pod db-0 on=%s uses=data uid=%d", node, incarnation),
			fmt.Sprintf("attached data %s uid=va-%d", node, incarnation), "verdict data "+node)
		if a, _ := answerTo(w.Decide(), "data", node); a.Action == move.Permits {
			moves++
			incarnation++
			w.Add("remove verdict data "+node, "remove attached data "+node)
		}
	}
	// Three free, then after 1, 3, 7, 15 and 31 minutes.
	if moves != 8 {
		t.Errorf("%d moves within the hour, want 8", moves)
	}
}

// Long after the last move a workload starts anew.
func TestBackoffIsForgotten(t *testing.T) {
	w := plantest.Base()
	w.Memory.Workloads = map[budget.Workload]budget.History{{Owner: "owner-db", Member: "db-0"}: {Moves: 9, Last: plantest.Noon.Add(-time.Minute)}}
	if a, _ := answerTo(w.Decide(), "data", "n1"); a.Primary().Reason != move.WorkloadBackoff {
		t.Fatalf("%s %v", a.Action, codes(a))
	}
	w.Now = plantest.Noon.Add(2 * w.Policy.Backoff.Max)
	w.Decide()
	if len(w.Memory.Workloads) != 1 || w.Memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}].Moves != 10 {
		t.Fatalf("%+v", w.Memory.Workloads)
	}
	w.Add("remove verdict data n1")
	w.Now = w.Now.Add(2*w.Policy.Backoff.Max + 1)
	w.Decide()
	if len(w.Memory.Workloads) != 0 || len(w.Memory.Grants) != 0 {
		t.Fatalf("still remembered: %+v", w.Memory)
	}
}

// A pod's replacement belongs to the same workload.
func TestWorkloadOf(t *testing.T) {
	for _, tc := range []struct {
		one, two string
		same     bool
	}{
		{"pod db-0 uid=1 uses=a", "pod db-0 uid=2 uses=a", true},
		{"pod db-0 uid=1 uses=a", "pod db-1 uid=2 uses=b", false},
		{"pod web-x uid=1 uses=a owner=ReplicaSet/web", "pod web-y uid=2 uses=a owner=ReplicaSet/web", true},
		{"pod web-x uid=1 uses=a owner=ReplicaSet/web", "pod web-y uid=2 uses=a owner=ReplicaSet/api", false},
		{"pod x uid=1 uses=a owner=none", "pod x uid=2 uses=a owner=none", false},
	} {
		one, two := plantest.New(tc.one), plantest.New(tc.two)
		var workloads []budget.Workload
		for _, w := range []*plantest.World{one, two} {
			for _, pod := range w.Pods {
				workloads = append(workloads, budget.WorkloadOf(pod))
			}
		}
		if same := workloads[0] == workloads[1]; same != tc.same {
			t.Errorf("%q and %q: same workload %t, want %t", tc.one, tc.two, same, tc.same)
		}
	}
}

func TestEvictedPodIsNotAVeto(t *testing.T) {
	w := plantest.Base()
	w.Decide()
	w.Add("pod db-0 on=n1 uses=data stop=30s", "node n1 held")
	if a, _ := answerTo(w.Decide(), "data", "n1"); a.Action != move.Permits || len(a.Closure.Pods) != 1 {
		t.Fatalf("%s %v", a.Action, codes(a))
	}
}

// A failure reported for one pod moves its closure, but no pod that was created after it was gone.
func TestOldVerdictDoesNotMoveANewerPod(t *testing.T) {
	for _, tc := range []struct {
		name  string
		lines []string
		want  move.Effect
		code  move.Reason
	}{
		{"the pod is still going", []string{"pod db-0 on=n1 uses=data stop=30s"}, move.Permits, move.MayMove},
		{"it is gone, its neighbour is not", []string{"remove pod db-0"}, move.Permits, move.MayMove},
		{"both are gone", []string{"remove pod db-0", "remove pod web-0"}, move.Delays, move.Detaching},
		{"its successor has come", []string{"pod db-0 on=n1 uses=data uid=new"}, move.Reports, move.Suspect},
		{"a third one has come", []string{"remove pod db-0", "pod db-1 on=n1 uses=data"}, move.Reports, move.Suspect},
		{"its successor fails too", []string{"pod db-0 on=n1 uses=data uid=new", "verdict data n1"}, move.Permits, move.MayMove},
		{"attached anew", []string{"attached data n1 uid=new"}, move.Reports, move.Suspect},
		{"detached", []string{"remove attached data n1"}, move.Reports, move.Suspect},
		{"another leader", nil, move.Reports, move.Suspect},
	} {
		w := plantest.Base("volume data modes=RWX", "pod web-0 on=n1 uses=data owner=Deployment/web")
		w.Decide()
		if tc.lines == nil {
			w.Memory = plan.Memory{}
		}
		w.Add("verdict data n1 suspect=10m").Add(tc.lines...)
		if a, _ := answerTo(w.Decide(), "data", "n1"); a.Action != tc.want || a.Primary().Reason != tc.code {
			t.Errorf("%s: %s %v", tc.name, a.Action, codes(a))
		}
	}
}

// An answer that waits for a time that has passed would be
// a hot loop.
func TestNoTimeInThePast(t *testing.T) {
	w := plantest.Base("verdict data n1 suspect=-1m")
	if d := w.Decide(); !d.Due.After(w.Now) {
		t.Fatalf("requeue at %s, now is %s", d.Due, w.Now)
	}
}

// A move is counted once, however long it takes.
func TestGrantLastsAsLongAsItsFailure(t *testing.T) {
	w := plantest.Base()
	for w.Decide(); w.Now.Before(plantest.Noon.Add(time.Hour)); w.Now = w.Now.Add(plan.ResyncPeriod) {
		w.Decide()
	}
	if h := w.Memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}]; h.Moves != 1 {
		t.Errorf("counted %d times", h.Moves)
	}
}
