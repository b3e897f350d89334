package move

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func checkWith(caveats ...Caveat) Check {
	return func(*status.Pod, Scenario, status.Way) []Caveat { return caveats }
}

func aFencedPod() []status.Pod {
	return []status.Pod{{Node: "n1", DeadNode: status.Outcome{Result: status.Moves, Way: status.Fence}}}
}

func TestTheMostSevereCaveatDecidesInAnyOrder(t *testing.T) {
	delayed := Caveat{Finding{Reason: DependencyLeaseLong}, status.Delayed}
	unproven := Caveat{Finding{Reason: FenceUnproven}, Unproven}
	unknown := Caveat{Finding{Reason: PeerFence}, status.Unknown}
	blocked := Caveat{Finding{Reason: DependencyDown}, status.Blocked}
	for _, c := range []struct {
		mild, severe Caveat
		want         status.Outcome
	}{
		{delayed, unproven, status.Outcome{Result: status.Delayed, Way: status.Fence, Unproven: true}},
		{delayed, unknown, status.Outcome{Result: status.Unknown}},
		{unproven, unknown, status.Outcome{Result: status.Unknown}},
		{delayed, blocked, status.Outcome{Result: status.Blocked}},
		{unproven, blocked, status.Outcome{Result: status.Blocked}},
		{unknown, blocked, status.Outcome{Result: status.Blocked}},
	} {
		row := c.severe.Reason.Row()
		c.want.Reason, c.want.Message, c.want.Remedy = string(row.Reason), row.Meaning, row.Remedy
		for _, checks := range [][]Check{{checkWith(c.mild), checkWith(c.severe)}, {checkWith(c.severe), checkWith(c.mild)}} {
			pods := aFencedPod()
			if Qualify(pods, checks...); pods[0].DeadNode != c.want || pods[0].LostPath != (status.Outcome{}) {
				t.Errorf("%s and %s: %+v, want %+v", c.mild.Reason, c.severe.Reason, pods[0], c.want)
			}
		}
	}
}

func TestRemedyOfACaveatPrevents(t *testing.T) {
	pods := aFencedPod()
	Qualify(pods, checkWith(Caveat{Finding{Reason: DisruptionBudget}, status.Blocked}))
	if remedy := pods[0].DeadNode.Remedy; !strings.Contains(remedy, "--override-pdb") || strings.Contains(remedy, "delete") {
		t.Error(remedy)
	}
}
