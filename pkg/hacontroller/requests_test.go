package hacontroller

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// nodeTargets plans the closures of volumes a and b.
type nodeTargets struct{ *fakeTargets }

func (n nodeTargets) TargetsOn(node string) (closures [][]Target) {
	for _, pv := range []string{"a", "b"} {
		if targets, ok := n.Targets(pv); ok && targets[0].Node == node {
			closures = append(closures, targets)
		}
	}
	return closures
}

func TestOneNameMovesTheWholePlanOfANodeTargeterOnly(t *testing.T) {
	for _, byNode := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a"), aPod("q", "b"))
			s.targets.set(targetsOf([]string{"a"}, "uid-p").byPV)
			s.targets.set(targetsOf([]string{"b"}, "uid-q").byPV)
			if byNode {
				s.opts = append(s.opts, WithTargets(nodeTargets{s.targets}))
			}
			s.failover()
			advance(time.Minute)
			s.exists("p", false)
			s.exists("q", !byNode)
		})
	}
}

func TestNameCountsOnlyForTheNodeThatItWasSentFor(t *testing.T) {
	targets := targetsOf([]string{"a"}, "uid-p")
	r := &requests{targeter: targets, byNode: map[string]sets.Set[string]{}}
	r.Targets("a")
	targets.byPV["a"][0].Node = "n2"
	if got := append(r.TargetsOn("n2"), r.TargetsOn(node1)...); len(got)+len(r.byNode) > 0 {
		t.Errorf("closures %v, remembered %v", got, r.byNode)
	}
}

func TestOverlappingClosuresAreJoinedWithAllTheirLimits(t *testing.T) {
	r := &requests{byNode: map[string]sets.Set[string]{}, targeter: &fakeTargets{byPV: map[string][]Target{
		"a": {{PV: "a", Node: node1, PodUIDs: []types.UID{"p"}, StayingPodUIDs: []types.UID{"r"}, StopFirstUIDs: []types.UID{"p"}, NodeFailed: true, NoFence: "hostPath"}},
		"b": {{PV: "a", Node: node1, PodUIDs: []types.UID{"q"}, StopFirstUIDs: []types.UID{"q"}}, {PV: "b", Node: node1}},
	}}}
	r.Targets("a")
	r.Targets("b")
	want := [][]Target{{
		{PV: "a", Node: node1, PodUIDs: []types.UID{"p", "q"}, StayingPodUIDs: []types.UID{"r"}, StopFirstUIDs: []types.UID{"p", "q"}, NodeFailed: true, NoFence: "hostPath"},
		{PV: "b", Node: node1},
	}}
	if diff := cmp.Diff(want, r.TargetsOn(node1)); diff != "" {
		t.Errorf("closures (-want +got):\n%s", diff)
	}
}
