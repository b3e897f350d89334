package plan_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

const pinned = " selector=kubernetes.io/hostname=n1"

// Each case puts the pod "odd" beside db-0, on the same volume.
func TestPodThatStaysKeepsOnlyThoseThatCannotLeaveWithoutIt(t *testing.T) {
	const shared = "volume data modes=RWX"
	for _, tc := range []struct {
		name  string
		world *plantest.World
		odd   string
		// why is the reason for which odd stays. If db-0 stays too, it is the first reason, and kept is another.
		why, kept move.Reason
	}{
		{"a DaemonSet reads a shared volume", plantest.Dead(shared), "uses=data:ro owner=DaemonSet/d", move.DaemonSet, ""},
		{"a DaemonSet writes", plantest.Dead(), "uses=data owner=DaemonSet/d", move.DaemonSet, move.SharedVolume},
		{"a reader", plantest.Dead(), "uses=data:ro owner=none", move.Ownerless, move.SharedVolume},
		{"a writer", plantest.Dead(), "uses=data owner=none", move.Ownerless, move.SharedVolume},
		{"a writer of a shared volume", plantest.Dead(shared), "uses=data has=hostPath", move.UnsafeVolume, ""},
		{"nowhere to go from a shared volume", plantest.Dead(shared), "uses=data" + pinned, move.NowhereToGo, ""},
		{"an opted-out reader that the fence would cut off", plantest.Dead(shared), "uses=data:ro" + plantest.OptOut, move.NeighbourOptedOut, move.OptedOut},
		{"an opted-out reader on a machine that is off", plantest.Dead(shared, "node n1 off"), "uses=data:ro" + plantest.OptOut, move.OptedOut, ""},
		{"Ready, a reader", plantest.Base(), "uses=data:ro owner=DaemonSet/d", move.DaemonSet, move.SharedVolume},
		{"Ready, nowhere to go", plantest.Base(), "uses=data" + pinned, move.NowhereToGo, move.NowhereToGo},
		{"Ready, nowhere to go from a shared volume", plantest.Base(shared), "uses=data" + pinned, move.NowhereToGo, ""},
		{"Ready, opted out on a shared volume", plantest.Base(shared), "uses=data" + plantest.OptOut, move.OptedOut, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a, _ := answerTo(tc.world.Add("pod odd on=n1 "+tc.odd).Decide(), "data", "n1")
			if tc.kept != "" {
				if a.Action != move.Refuses || a.Primary().Reason != tc.why || !slices.Contains(codes(a), tc.kept) {
					t.Errorf("%s %v, want %s and %s", a.Action, codes(a), tc.why, tc.kept)
				}
				return
			}
			staying := a.Closure.Volumes[0].Staying
			if a.Action != move.Permits || len(a.Closure.Pods) != 1 || len(staying) != 1 || staying[0].Pod.Name != "odd" || staying[0].Why.Reason != tc.why {
				t.Errorf("%s %v: %+v", a.Action, codes(a), a.Closure)
			}
		})
	}
}

// If it stayed, kube-controller-manager would go on wanting the volume on the failed node.
func TestPodWithNowhereToGoLeavesAFailedNodeWithItsExclusiveVolume(t *testing.T) {
	if a, _ := answerTo(plantest.Dead("pod odd on=n1 uses=data"+pinned).Decide(), "data", "n1"); a.Action != move.Permits || len(a.Closure.Pods) != 2 {
		t.Errorf("%s %v: %+v", a.Action, codes(a), a.Closure)
	}
}

func TestPodThatIsKeptKeepsOthersInTurn(t *testing.T) {
	w := plantest.Base("volume log", "attached log n1", "pod db-1 on=n1 uses=data,log", "pod odd on=n1 uses=log owner=none")
	wantAnswer(t, w.Decide(), "data", move.Refuses, move.Ownerless)
}

// The eviction may begin, but if the pod does not stop, no fence may follow.
func TestPlanForbidsAFenceThatWouldCutOffAnOptedOutPod(t *testing.T) {
	a, _ := answerTo(plantest.Base("volume data modes=RWX", "pod odd on=n1 uses=data"+plantest.OptOut).Decide(), "data", "n1")
	if a.Action != move.Permits || !strings.Contains(a.Closure.Targets()[0].NoFence, "default/odd") {
		t.Errorf("%s: %+v", a.Action, a.Closure)
	}
}

// Each case puts the pod "odd" on the failed node, with a volume of its own.
func TestOnlyAnOptOutVetoesANetworkFence(t *testing.T) {
	for odd, want := range map[string][]string{
		"uses=b":                         {"db-0", "odd"},
		"uses=b phase=Pending":           {"db-0", "odd"},
		"uses=b has=hostPath":            {"db-0"},
		"uses=b owner=none":              {"db-0"},
		"uses=b owner=DaemonSet/d":       {"db-0"},
		"uses=b" + pinned:                {"db-0"},
		"has=emptyDir" + plantest.OptOut: {"db-0"},
		"uses=b" + plantest.OptOut:       nil,
	} {
		w := plantest.Dead("policy fence=network", "volume b", "attached b n1", "verdict b n1 source=node", "pod odd on=n1 "+odd)
		if got := movedPods(w.Decide()); !slices.Equal(got, want) {
			t.Errorf("%s: %v move, want %v", odd, got, want)
		}
	}
}

func TestNetworkFenceCutsOffNoPodThatIsOutOfScope(t *testing.T) {
	w := plantest.Dead("policy fence=network scope=opt-in", "claim data"+optIn, "volume b", "attached b n1", "pod odd on=n1 uses=b")
	wantAnswer(t, w.Decide(), "data", move.Refuses, move.NeighbourOptedOut)
	if d := w.Add("remove pod db-0", "node n1 not-ready in-use=data").Decide(); len(movedFrom(d)) > 0 {
		t.Errorf("the node is cut off for a leftover volume: %+v", d.Answers)
	}
}

// No fence takes the share from the other pod.
func TestHealthyShareWithoutAttachmentsTiesNoPodsTogether(t *testing.T) {
	w := plantest.Base("driver attach-not-required", "volume data modes=RWX", "volume share modes=RWX", "pod db-0 on=n1 uses=data,share", "pod web on=n1 uses=share")
	if got := movedPods(w.Decide()); !slices.Equal(got, []string{"db-0"}) {
		t.Errorf("%v move", got)
	}
}

func TestNodeThatReportsNotReadyIsAskedAndNotCutOff(t *testing.T) {
	for _, fence := range []string{"network", "none"} {
		d := plantest.Cluster("policy fence="+fence, "node n1 unhealthy", "verdict data n1").Decide()
		if len(d.Answers) != 1 || d.Answers[0].Action != move.Permits || d.Answers[0].Closure.Volumes[0].NodeFailed {
			t.Errorf("fence %s: want an eviction: %s", fence, plantest.RenderDecision(d, plantest.Noon))
		}
	}
}
