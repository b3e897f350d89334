package plan_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// answerTo finds the answer on a volume of a node.
func answerTo(d plantest.Decision, vol, node string) (plantest.Answer, bool) {
	for _, a := range d.Answers {
		if handle := string(a.Key.Handle); a.Key.Node == node && (handle == "h-"+vol || strings.Contains(handle, "^") && a.PV == vol) {
			return a, true
		}
	}
	return plantest.Answer{}, false
}

// codes lists an answer's reasons.
func codes(a plantest.Answer) []move.Reason {
	out := []move.Reason{}
	for _, r := range a.Findings {
		out = append(out, r.Reason)
	}
	return out
}

// wantAnswer checks the action for a volume on n1 and, if given, the deciding reason.
func wantAnswer(t *testing.T, d plantest.Decision, vol string, action move.Effect, code ...move.Reason) {
	t.Helper()
	if a, _ := answerTo(d, vol, "n1"); a.Action != action || len(code) > 0 && a.Primary().Reason != code[0] {
		t.Fatalf("%s: %s %v, want %s %v", vol, a.Action, codes(a), action, code)
	}
}

// movedPods lists the pods that are to leave, as the leads of the closures have them.
func movedPods(d plantest.Decision) (names []string) {
	for _, a := range d.Answers {
		if a.Action == move.Permits && a.Leads {
			for _, pod := range a.Closure.Pods {
				names = append(names, pod.Name)
			}
		}
	}
	slices.Sort(names)
	return names
}

// movedFrom lists the nodes that pods are to leave.
func movedFrom(d plantest.Decision) []string {
	from := map[string]bool{}
	for _, a := range d.Answers {
		if a.Action == move.Permits {
			from[a.Key.Node] = true
		}
	}
	return slices.Sorted(maps.Keys(from))
}
