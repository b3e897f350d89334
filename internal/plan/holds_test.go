package plan_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// Two databases that may run on two nodes
// only, each failing on its own. Moving both would leave both without a node. Nor may a
// third one, which could run anywhere, have the last of the two held.
func TestNodesThatFailInTheSameSecond_B2(t *testing.T) {
	w := plantest.New("policy max-failing-nodes=2", "node n1", "node n2", "node n3", "node n4", "node n5",
		"volume a nodes=n1,n2", "pod a-0 on=n1 uses=a", "attached a n1", "verdict a n1",
		"volume b nodes=n1,n2", "pod b-0 on=n2 uses=b", "attached b n2", "verdict b n2",
		"volume c", "pod c-0 on=n2 uses=c", "attached c n2", "verdict c n2",
		"volume works", "pod works-0 on=n5 uses=works")
	for _, step := range []struct {
		name  string
		after time.Duration
		lines []string
		b, c  move.Reason
	}{
		{"all fail", 0, nil, move.NoFreeNode, move.NoFreeNode},
		{"n1 is being held, which is not seen yet", time.Second, nil, move.NoFreeNode, move.NoFreeNode},
		{"n1 is held, its pod is gone and the next one not made", time.Second, []string{"node n1 held", "remove pod a-0", "verdict a n1 suspect=10m"}, move.NowhereToGo, move.NoFreeNode},
		{"the next one waits for a node", time.Minute, []string{"remove attached a n1", "pod a-0 uses=a uid=next phase=Pending"}, move.NowhereToGo, move.NoFreeNode},
		{"it runs", time.Minute, []string{"pod a-0 on=n2 uses=a uid=next", "attached a n2"}, move.NowhereToGo, move.MayMove},
		{"the hold is off", time.Minute, []string{"node n1", "remove verdict a n1"}, move.MayMove, move.MayMove},
	} {
		w.Now = w.Now.Add(step.after)
		d := w.Add(step.lines...).Decide()
		b, _ := answerTo(d, "b", "n2")
		c, _ := answerTo(d, "c", "n2")
		if b.Primary().Reason != step.b || c.Primary().Reason != step.c {
			t.Fatalf("%s: b %s %v, c %s %v, want %s and %s", step.name, b.Action, codes(b), c.Action, codes(c), step.b, step.c)
		}
	}
}

// However they are reported, never more than two
// nodes are held.
func TestFiveNodesInTheSameSecond_B2(t *testing.T) {
	w := plantest.New("policy max-failing-nodes=2")
	for i := range 5 {
		w.Add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n%d uses=v%d", i, i, i), fmt.Sprintf("attached v%d n%d", i, i))
	}
	left := map[string]bool{}
	for i := range 5 {
		w.Now = w.Now.Add(100 * time.Millisecond)
		d := w.Add(fmt.Sprintf("verdict v%d n%d", i, i)).Decide()
		for _, node := range movedFrom(d) {
			left[node] = true
		}
	}
	if len(left) > 2 {
		t.Fatalf("pods leave %v, and 2 nodes may be held", slices.Sorted(maps.Keys(left)))
	}
	// All at once: nothing moves.
	w.Memory = plan.Memory{}
	if d := w.Decide(); len(movedFrom(d)) > 0 || d.Breaker.State != status.BreakerOpen {
		t.Fatalf("%s, and pods leave %v", d.Breaker.State, movedFrom(d))
	}
	// Two fail while a third is held: the limit allows one more hold.
	w.Memory = plan.Memory{}
	w.Add("remove verdict v2 n2", "remove verdict v3 n3", "remove verdict v4 n4", "node n4 held")
	if got := movedFrom(w.Decide()); !slices.Equal(got, []string{"n0"}) {
		t.Fatalf("with one node held pods leave %v, want n0 alone", got)
	}
}

func TestOnlyReadyNodesCountAsHeld(t *testing.T) {
	w := plantest.New("policy max-failing-nodes=2", "node n1 held", "node n3", "node n4", "node n5", "node n6",
		"volume c", "pod c-0 on=n3 uses=c", "attached c n3", "verdict c n3")
	for _, tc := range []struct {
		second string
		want   move.Reason
	}{
		{"node n2", move.MayMove},
		{"node n2 held", move.HoldLimit},
		{"node n2 held not-ready", move.MayMove}, // it takes no pods anyway
	} {
		w.Memory = plan.Memory{}
		if a, _ := answerTo(w.Add(tc.second).Decide(), "c", "n3"); a.Primary().Reason != tc.want {
			t.Errorf("%s: %s %v, want %s", tc.second, a.Action, codes(a), tc.want)
		}
	}
}

// With the limit switched off too, a pod that waits
// keeps a node to go to.
func TestTheLastNodeIsNotHeld_B2(t *testing.T) {
	w := plantest.New("policy max-failing-nodes=100%")
	for i := range 3 {
		w.Add(fmt.Sprintf("node n%d", i), fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n%d uses=v%d", i, i, i),
			fmt.Sprintf("attached v%d n%d", i, i), fmt.Sprintf("verdict v%d n%d", i, i))
	}
	if got := movedFrom(w.Decide()); len(got) != 2 {
		t.Errorf("pods leave %v of three nodes, want two", got)
	}

	for pod, want := range map[string]move.Reason{
		"pod new-0 uses=new phase=Pending":                                    move.NoFreeNode,
		"pod new-0 uses=new phase=Pending selector=kubernetes.io/hostname=n9": move.MayMove,
		"pod new-0 on=n1 uses=new phase=Pending":                              move.MayMove,
		"pod new-0 has=emptyDir phase=Pending":                                move.MayMove,
	} {
		w := plantest.Base("volume new nodes=n1", pod)
		if a, _ := answerTo(w.Decide(), "data", "n1"); a.Primary().Reason != want {
			t.Errorf("%s: %s %v, want %s", pod, a.Action, codes(a), want)
		}
	}
}

// Whatever fails whenever, and whatever becomes of the
// moves, no more nodes are held than may be.
func TestHoldsStayWithinTheLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newOutage(rapid.IntRange(2, 6).Draw(t, "nodes"), rapid.IntRange(1, 2).Draw(t, "pods on each"))
		s.world.Add("policy max-failing-nodes=" + rapid.SampledFrom([]string{"20%", "2", "100%"}).Draw(t, "limit"))
		for range rapid.IntRange(1, 6).Draw(t, "failures") {
			s.dead[rapid.SampledFrom(slices.Sorted(maps.Keys(s.pods))).Draw(t, "pod")] = rapid.SampledFrom(s.nodes).Draw(t, "node")
			for range rapid.IntRange(1, 150).Draw(t, "seconds") {
				d := s.second()
				held := 0
				for _, node := range s.world.Nodes {
					if len(node.Spec.Taints) > 0 {
						held++
					}
				}
				if held >= len(s.nodes) || d.Breaker.Limit >= 0 && held > d.Breaker.Limit {
					t.Fatalf("%d of %d nodes are held, %d may", held, len(s.nodes), d.Breaker.Limit)
				}
			}
		}
	})
}

// A dead node may be held for days and does not count towards the hold limit. A held node that is
// Ready does.
func TestHeldNodeThatIsDeadBlocksNoMove(t *testing.T) {
	for state, moves := range map[string]bool{"held not-ready": true, "held": false} {
		w := plantest.New()
		for i := range 9 {
			w.Add(fmt.Sprintf("node n%d", i))
		}
		w.Add("node n0 " + state)
		w.Decide()
		w.Now = w.Now.Add(48 * time.Hour)
		w.Add("volume data", "pod db-0 on=n1 uses=data", "attached data n1", "verdict data n1")
		var a plantest.Answer
		for range 60 {
			w.Now = w.Now.Add(time.Minute)
			if a, _ = answerTo(w.Decide(), "data", "n1"); a.Action == move.Permits {
				break
			}
		}
		if (a.Action == move.Permits) != moves {
			t.Errorf("another node is %s: %s %v", state, a.Action, codes(a))
		}
	}
}

// Two nodes: n2 is held after it lost a path for a moment.
func TestHoldIsReleasedEarlyForAPodThatHasNoOtherNode(t *testing.T) {
	lost := volume.Key{Handle: "h-lost", Node: "n2"}
	const dies, waits = "verdict data n1 source=node", "pod web unschedulable"
	for name, tc := range map[string]struct {
		lines  []string
		yields bool
	}{
		"no pod needs the node":              {nil, false},
		"a pod on a failed node":             {[]string{dies}, true},
		"a pod on a paused node":             {[]string{dies, "node n1 not-ready annotation=ha-sidecar.io/paused=x"}, false},
		"a pod whose I/O only stalls":        {[]string{"node n1", "verdict data n1 stalled"}, false},
		"a pod without volumes":              {[]string{waits}, true},
		"a pod of the volume that failed":    {[]string{waits + " uses=lost"}, true},
		"a pod whose volume still fails":     {[]string{waits, "pod other phase=Pending uses=lost", "verdict lost n2"}, false},
		"a pod the scheduler has not tried":  {[]string{"pod web phase=Pending"}, false},
		"a pod that cannot run there either": {[]string{waits + " selector=disk=fast"}, false},
		"another node fits":                  {[]string{dies, waits, "node n3"}, false},
		"a fenced volume may be mounted":     {[]string{dies, waits, "node n2 held-for=lost:fenced"}, false},
		"the held node is down":              {[]string{dies, waits, "node n2 held-for=lost not-ready"}, false},
	} {
		w := plantest.Cluster("remove node n3", "node n1 not-ready", "volume lost", "node n2 held-for=lost", "verdict lost n2 suspect=10m").Add(tc.lines...)
		if _, yields := w.Decide().Memory.Cleared[lost]; yields != tc.yields {
			t.Errorf("%s: the hold yields: %t, want %t", name, yields, tc.yields)
		}
	}
}

func TestPodMovesOnceTheHoldIsReleasedEarly(t *testing.T) {
	w := plantest.Dead("remove node n3", "node n2 held-for=data", "verdict data n2 suspect=10m")
	wantAnswer(t, w.Decide(), "data", move.Delays, move.NoFreeNode)
	wantAnswer(t, w.Add("node n2").Decide(), "data", move.Permits)
}

// The pod that is being moved would come back.
func TestHoldIsNotReleasedEarlyWhileAPodLeavesItsNode(t *testing.T) {
	w := plantest.Base()
	w.Decide()
	w.Add("node n1 held-for=data", "pod web unschedulable selector=kubernetes.io/hostname=n1")
	for _, lines := range [][]string{nil, {"remove pod db-0", "remove attached data n1", "verdict data n1 suspect=10m"}} {
		if d := w.Add(lines...).Decide(); len(d.Memory.Cleared) > 0 {
			t.Fatalf("%q: the hold yields", lines)
		}
	}
	w.Now = w.Now.Add(budget.SuccessorTimeout)
	if d := w.Decide(); len(d.Memory.Cleared) == 0 {
		t.Error("the hold does not yield after the pod has left")
	}
}

func TestHoldsDelayOnlyThePodsOfANodeThatResponds(t *testing.T) {
	wantAnswer(t, plantest.Dead("node n2 held-for=lost").Decide(), "data", move.Permits)
	wantAnswer(t, plantest.Dead("node n2 held-for=lost:fenced").Decide(), "data", move.Permits)
	wantAnswer(t, plantest.Base("node n2 held-for=lost").Decide(), "data", move.Delays, move.HoldLimit)
}

// A pod that was deleted before it had a node gets none any more, though a finalizer may
// keep the object for ever. Nothing has to stay where it is for its sake.
func TestDeletedPodWaitsForNoNode(t *testing.T) {
	w := plantest.Base("volume other nodes=n1", "pod gone phase=Pending uses=other")
	wantAnswer(t, w.Decide(), "data", move.Delays, move.NoFreeNode)
	w.Add("pod gone phase=Pending uses=other stop=-1h")
	wantAnswer(t, w.Decide(), "data", move.Permits)
}

// hacontroller does not hold a node whose evictions are denied.
func TestMoveThatHoldsNoNodeLeavesTheLimitToOthers(t *testing.T) {
	for node, want := range map[string]move.Reason{"node n1": move.MayMove, "node n1 held": move.HoldLimit} {
		w := plantest.Base("policy max-failing-nodes=2", "node n4 held", "node n5", "node n6", "volume b", "pod b-0 on=n2 uses=b", "attached b n2")
		w.Add("volume works", "pod works-0 on=n5 uses=works")
		wantAnswer(t, w.Decide(), "data", move.Permits)
		w.Now = w.Now.Add(budget.HoldTimeout)
		if a, _ := answerTo(w.Add(node, "verdict b n2").Decide(), "b", "n2"); a.Primary().Reason != want {
			t.Errorf("%s: %s %v, want %s", node, a.Action, codes(a), want)
		}
	}
}
