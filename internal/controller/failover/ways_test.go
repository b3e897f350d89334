package failover

import (
	"slices"
	"strings"
	"testing"
)

const pinned = " selector=kubernetes.io/hostname=n1"

// Each case puts the pod "odd" beside db-0, on the same volume.
func TestPodThatStaysKeepsOnlyThoseThatCannotLeaveWithoutIt(t *testing.T) {
	const shared = "volume data modes=RWX"
	for _, tc := range []struct {
		name  string
		world *world
		odd   string
		// why is the reason for which odd stays, and kept that for which db-0 does.
		why, kept Code
	}{
		{"a DaemonSet reads a shared volume", dead(shared), "uses=data:ro owner=DaemonSet/d", CodeDaemonSet, ""},
		{"a DaemonSet writes", dead(), "uses=data owner=DaemonSet/d", CodeDaemonSet, CodeSharedVolume},
		{"a reader", dead(), "uses=data:ro owner=none", CodeOwnerless, CodeSharedVolume},
		{"a writer", dead(), "uses=data owner=none", CodeOwnerless, CodeSharedVolume},
		{"a writer of a shared volume", dead(shared), "uses=data has=hostPath", CodeUnsafeVolume, ""},
		{"nowhere to go from a shared volume", dead(shared), "uses=data" + pinned, CodeNowhereToGo, ""},
		{"an opted-out reader that the fence would cut off", dead(shared), "uses=data:ro" + optOut, CodeOptedOut, CodeOptedOut},
		{"an opted-out reader on a machine that is off", dead(shared, "node n1 off"), "uses=data:ro" + optOut, CodeOptedOut, ""},
		{"Ready, a reader", base(), "uses=data:ro owner=DaemonSet/d", CodeDaemonSet, CodeSharedVolume},
		{"Ready, nowhere to go", base(), "uses=data" + pinned, CodeNowhereToGo, CodeNowhereToGo},
		{"Ready, nowhere to go from a shared volume", base(shared), "uses=data" + pinned, CodeNowhereToGo, ""},
		{"Ready, opted out on a shared volume", base(shared), "uses=data" + optOut, CodeOptedOut, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a, _ := answerTo(tc.world.add("pod odd on=n1 "+tc.odd).decide(), "data", "n1")
			if tc.kept != "" {
				if a.Action != ActionRefuse || a.Primary().Code != tc.why || !slices.Contains(codes(a), tc.kept) {
					t.Errorf("%s %v, want %s and %s", a.Action, codes(a), tc.why, tc.kept)
				}
				return
			}
			staying := a.Closure.Volumes[0].Staying
			if a.Action != ActionMove || len(a.Closure.Pods) != 1 || len(staying) != 1 || staying[0].Name != "odd" || staying[0].Reason.Code != tc.why {
				t.Errorf("%s %v: %+v", a.Action, codes(a), a.Closure)
			}
		})
	}
}

// If it stayed, kube-controller-manager would go on wanting the volume on the failed node.
func TestPodWithNowhereToGoLeavesAFailedNodeWithItsExclusiveVolume(t *testing.T) {
	if a, _ := answerTo(dead("pod odd on=n1 uses=data"+pinned).decide(), "data", "n1"); a.Action != ActionMove || len(a.Closure.Pods) != 2 {
		t.Errorf("%s %v: %+v", a.Action, codes(a), a.Closure)
	}
}

func TestPodThatIsKeptKeepsOthersInTurn(t *testing.T) {
	w := base("volume log", "attached log n1", "pod db-1 on=n1 uses=data,log", "pod odd on=n1 uses=log owner=none")
	wantAnswer(t, w.decide(), "data", ActionRefuse, CodeOwnerless)
}

// The eviction may begin, but if the pod does not stop, no fence may follow.
func TestPlanForbidsAFenceThatWouldCutOffAnOptedOutPod(t *testing.T) {
	a, _ := answerTo(base("volume data modes=RWX", "pod odd on=n1 uses=data"+optOut).decide(), "data", "n1")
	if a.Action != ActionMove || !strings.Contains(a.Closure.Targets()[0].NoFence, "default/odd") {
		t.Errorf("%s: %+v", a.Action, a.Closure)
	}
}

// Each case puts the pod "odd" on the failed node, with a volume of its own.
func TestOnlyAnOptOutVetoesANetworkFence(t *testing.T) {
	for odd, want := range map[string][]string{
		"uses=b":                   {"db-0", "odd"},
		"uses=b phase=Pending":     {"db-0", "odd"},
		"uses=b has=hostPath":      {"db-0"},
		"uses=b owner=none":        {"db-0"},
		"uses=b owner=DaemonSet/d": {"db-0"},
		"uses=b" + pinned:          {"db-0"},
		"has=emptyDir" + optOut:    {"db-0"},
		"uses=b" + optOut:          nil,
	} {
		w := dead("policy fence=network", "volume b", "attached b n1", "verdict b n1 source=node", "pod odd on=n1 "+odd)
		if got := movedPods(w.decide()); !slices.Equal(got, want) {
			t.Errorf("%s: %v move, want %v", odd, got, want)
		}
	}
}

func TestNetworkFenceCutsOffNoPodThatIsOutOfScope(t *testing.T) {
	w := dead("policy fence=network scope=opt-in", "claim data"+optIn, "volume b", "attached b n1", "pod odd on=n1 uses=b")
	wantAnswer(t, w.decide(), "data", ActionRefuse, CodeOptedOut)
	if d := w.add("remove pod db-0", "node n1 not-ready in-use=data").decide(); len(movedFrom(d)) > 0 {
		t.Errorf("the node is cut off for a leftover volume: %+v", d.Answers)
	}
}

// No fence takes the share from the other pod.
func TestHealthyShareWithoutAttachmentsTiesNoPodsTogether(t *testing.T) {
	w := base("driver attach-not-required", "volume data modes=RWX", "volume share modes=RWX", "pod db-0 on=n1 uses=data,share", "pod web on=n1 uses=share")
	if got := movedPods(w.decide()); !slices.Equal(got, []string{"db-0"}) {
		t.Errorf("%v move", got)
	}
}

func TestNodeThatReportsNotReadyIsAskedAndNotCutOff(t *testing.T) {
	for _, fence := range []string{"network", "none"} {
		d := cluster("policy fence="+fence, "node n1 unhealthy", "verdict data n1").decide()
		if len(d.Answers) != 1 || d.Answers[0].Action != ActionMove || d.Answers[0].Closure.NodeFailed {
			t.Errorf("fence %s: want an eviction: %s", fence, renderDecision(d, noon))
		}
	}
}
