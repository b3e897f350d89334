package plan

import (
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// plannedMove is the decision about one closure: a set of pods and volumes that must leave the node together.
type plannedMove struct {
	*closure
	// cause is the failure for which the move was planned. If several volumes of the closure fail, it is that of the one
	// which the planner came to first (order.go).
	cause failure

	// request describes the move to the limits.
	request budget.Request

	// published is the closure as the Plan has it.
	published *Move

	// findings are the results of the checks so far. The move may begin if none of them objects.
	findings move.Findings
	// repeats is true if an earlier move of this plan has the same id. Pods that cannot leave have a move too, which is
	// refused and says why. Its closure grows as more pods turn out to have nowhere to go, and is then planned again. The
	// Plan shows only the first of these moves, so that hacontroller and status get each pod once.
	repeats bool
	// ordersFence is true if the move has passed all checks, and waits only for its machine to be off.
	ordersFence bool
	// escalatesAt is when the storage fence times out and the machine fence follows, or zero.
	escalatesAt time.Time
	// next is the machine fence's move, once the escalation has reached it. It runs beside this one.
	next *plannedMove
}

func (m *plannedMove) note(findings move.Findings) { m.findings = m.findings.With(findings) }
func (m *plannedMove) isAllowed() bool             { return m.findings.Allow() }

// moveOf returns the move of a closure, and adds it if there is none. Volumes that fail together thus share one move.
func (n *nodePlan) moveOf(cl *closure) (m *plannedMove, isNew bool) {
	// The id is the UID of the closure's first pod, so it can stay the same while the closure changes. The earlier findings
	// are then about other pods and volumes, and the closure must be decided again.
	known := n.latest[cl.id()]
	if known != nil && known.equals(cl) {
		return known, false
	}

	m = &plannedMove{closure: cl, request: cl.asRequest(), repeats: known != nil}
	n.moves = append(n.moves, m)
	n.latest[cl.id()] = m
	return m, true
}
