package failover

import (
	"fmt"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
)

func TestRate(t *testing.T) {
	w := newWorld("node n1", "node n2", "node n3", "policy moves-per-minute=3")
	for i := range 5 {
		w.add(fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n1 uses=v%d", i, i),
			fmt.Sprintf("attached v%d n1", i), fmt.Sprintf("verdict v%d n1", i))
	}
	moves := func() (moved []string) {
		for _, a := range w.decide().Answers {
			if a.Action == ActionMove {
				moved = append(moved, a.PV)
			} else if a.Primary().Code != CodeRateLimited || !a.Look.After(w.now) || a.Look.After(w.now.Add(time.Minute)) {
				t.Errorf("%s: %v, requeue at %s", a.PV, codes(a), a.Look)
			}
		}
		return moved
	}
	for _, step := range []struct {
		after time.Duration
		want  int
	}{{0, 3}, {0, 3}, {59 * time.Second, 3}, {time.Second, 5}, {time.Hour, 5}} {
		w.now = w.now.Add(step.after)
		if got := moves(); len(got) != step.want {
			t.Fatalf("after %s: %v move, want %d", w.now.Sub(noon), got, step.want)
		}
	}
}

// More pods in one closure than the rate allows in a
// minute must not wait for ever.
func TestLargeClosureGoesAlone(t *testing.T) {
	w := newWorld("node n1", "node n2", "node n3", "policy moves-per-minute=2", "volume big modes=RWX", "volume small")
	w.add("pod s-0 on=n1 uses=small", "attached small n1", "attached big n1", "verdict small n1")
	for i := range 5 {
		w.add(fmt.Sprintf("pod big-%d on=n1 uses=big", i))
	}
	w.decide()
	w.now = w.now.Add(time.Second)
	w.add("verdict big n1")
	wantAnswer(t, w.decide(), "big", ActionWait)
	w.now = w.now.Add(time.Minute)
	wantAnswer(t, w.decide(), "big", ActionMove)
}

// TestRecreatedPodsAreNotMovedInALoop reports the volume inaccessible from
// wherever its pod is made again: a few moves, then fewer and fewer.
func TestRecreatedPodsAreNotMovedInALoop(t *testing.T) {
	w := newWorld("node n0", "node n1", "node n2", "volume data", "policy max-failing-nodes=100%")
	moves, incarnation := 0, 0
	for second := range 3600 {
		w.now = noon.Add(time.Duration(second) * time.Second)
		node := fmt.Sprintf("n%d", incarnation%2)
		w.add(fmt.Sprintf("pod db-0 on=%s uses=data uid=%d", node, incarnation),
			fmt.Sprintf("attached data %s uid=va-%d", node, incarnation), "verdict data "+node)
		if a, _ := answerTo(w.decide(), "data", node); a.Action == ActionMove {
			moves++
			incarnation++
			w.add("remove verdict data "+node, "remove attached data "+node)
		}
	}
	// Three free, then after 1, 3, 7, 15 and 31 minutes.
	if moves != 8 {
		t.Errorf("%d moves within the hour, want 8", moves)
	}
}

// Long after the last move a workload starts anew.
func TestBackoffIsForgotten(t *testing.T) {
	w := base()
	w.memory.Workloads = map[budget.Workload]budget.History{{Owner: "owner-db", Member: "db-0"}: {Moves: 9, Last: noon.Add(-time.Minute)}}
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Primary().Code != CodeBackoff {
		t.Fatalf("%s %v", a.Action, codes(a))
	}
	w.now = noon.Add(2 * w.policy.Backoff.Max)
	w.decide()
	if len(w.memory.Workloads) != 1 || w.memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}].Moves != 10 {
		t.Fatalf("%+v", w.memory.Workloads)
	}
	w.add("remove verdict data n1")
	w.now = w.now.Add(2*w.policy.Backoff.Max + 1)
	w.decide()
	if len(w.memory.Workloads) != 0 || len(w.memory.Grants) != 0 {
		t.Fatalf("still remembered: %+v", w.memory)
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
		one, two := newWorld(tc.one), newWorld(tc.two)
		var workloads []budget.Workload
		for _, w := range []*world{one, two} {
			for _, pod := range w.pods {
				workloads = append(workloads, budget.WorkloadOf(pod))
			}
		}
		if same := workloads[0] == workloads[1]; same != tc.same {
			t.Errorf("%q and %q: same workload %t, want %t", tc.one, tc.two, same, tc.same)
		}
	}
}

func TestEvictedPodIsNotAVeto(t *testing.T) {
	w := base()
	w.decide()
	w.add("pod db-0 on=n1 uses=data stop=30s", "node n1 held")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove || len(a.Closure.Pods) != 1 {
		t.Fatalf("%s %v", a.Action, codes(a))
	}
}

// A failure reported for one pod moves its closure, but no pod that was created after it was gone.
func TestOldVerdictDoesNotMoveANewerPod(t *testing.T) {
	for _, tc := range []struct {
		name  string
		lines []string
		want  Action
		code  Code
	}{
		{"the pod is still going", []string{"pod db-0 on=n1 uses=data stop=30s"}, ActionMove, CodeConfirmedInaccessible},
		{"it is gone, its neighbour is not", []string{"remove pod db-0"}, ActionMove, CodeConfirmedInaccessible},
		{"both are gone", []string{"remove pod db-0", "remove pod web-0"}, ActionWait, CodeDetaching},
		{"its successor has come", []string{"pod db-0 on=n1 uses=data uid=new"}, ActionReport, CodeSuspect},
		{"a third one has come", []string{"remove pod db-0", "pod db-1 on=n1 uses=data"}, ActionReport, CodeSuspect},
		{"its successor fails too", []string{"pod db-0 on=n1 uses=data uid=new", "verdict data n1"}, ActionMove, CodeConfirmedInaccessible},
		{"attached anew", []string{"attached data n1 uid=new"}, ActionReport, CodeSuspect},
		{"detached", []string{"remove attached data n1"}, ActionReport, CodeSuspect},
		{"another leader", nil, ActionReport, CodeSuspect},
	} {
		w := base("volume data modes=RWX", "pod web-0 on=n1 uses=data owner=Deployment/web")
		w.decide()
		if tc.lines == nil {
			w.memory = Memory{}
		}
		w.add("verdict data n1 suspect=10m").add(tc.lines...)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != tc.want || a.Primary().Code != tc.code {
			t.Errorf("%s: %s %v", tc.name, a.Action, codes(a))
		}
	}
}

// An answer that waits for a time that has passed would be
// a hot loop.
func TestNoTimeInThePast(t *testing.T) {
	w := base("verdict data n1 suspect=-1m")
	if d := w.decide(); !d.Look.After(w.now) {
		t.Fatalf("requeue at %s, now is %s", d.Look, w.now)
	}
}

// A move is counted once, however long it takes.
func TestGrantLastsAsLongAsItsFailure(t *testing.T) {
	w := base()
	for w.decide(); w.now.Before(noon.Add(time.Hour)); w.now = w.now.Add(resyncPeriod) {
		w.decide()
	}
	if h := w.memory.Workloads[budget.Workload{Owner: "owner-db", Member: "db-0"}]; h.Moves != 1 {
		t.Errorf("counted %d times", h.Moves)
	}
}
