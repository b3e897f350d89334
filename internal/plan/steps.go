package plan

import (
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// situation is what a step may read.
type situation struct {
	*clusterView
	limiter *budget.Budget
	// releasable are the held nodes whose holds may end early.
	releasable []string
}

// step checks one thing about a move. It changes nothing.
type step func(situation, *plannedMove) move.Findings

// waitSteps ask whether the failure calls for a move yet.
var waitSteps = []step{
	checkStall,
	checkRemounts,
	checkPauses,
	checkMaintenance,
}

// safetySteps ask whether the move is safe, and helps.
var safetySteps = []step{
	checkVolumes,
	noteMachineOff,
	checkStayingPods,
	checkLeavingPods,
	checkLeftover,
	whileAllowed(checkTrail),
	whileAllowed(noteUnchecked),
}

// limitSteps ask whether the move may begin now.
var limitSteps = []step{
	ask((*budget.Budget).CheckBreaker),
	checkHoldOff,
	whileAllowed(checkTrialIsHarmless),
	whileAllowed(checkHeldDestinations),
	whileAllowed(checkHeldNodes),
	whileAllowed(checkLastNode),
	checkOverdueNodes,
	ask((*budget.Budget).CheckBackoff),
	ask((*budget.Budget).CheckRate),
}

// checkHoldOff makes a new leader watch the cluster before it acts. It exempts the pods of a failed node, if this process
// has watched the nodes as a standby; volumes are checked only by a leader.
func checkHoldOff(s situation, m *plannedMove) move.Findings {
	knowsNodes := s.Policy.StandbySkipsHoldOff && s.Evidence.SinceStandby
	if knowsNodes && m.node.state.Failed() {
		return nil
	}
	return s.limiter.CheckHoldOff(m.request)
}

// ask makes a step of the check of one limit.
func ask(check func(*budget.Budget, budget.Request) move.Findings) step {
	return func(s situation, m *plannedMove) move.Findings { return check(s.limiter, m.request) }
}

// whileAllowed skips a step once an earlier one has delayed or refused the move. It is for steps that search the cluster,
// or whose answer assumes that the move begins now. The others always run, so that a user learns of all obstacles at once.
func whileAllowed(check step) step {
	return func(s situation, m *plannedMove) move.Findings {
		if !m.isAllowed() {
			return nil
		}
		return check(s, m)
	}
}

// because returns one finding. An empty detail stands for the meaning in the table of reasons.
func because(reason move.Reason, detail string) move.Findings {
	return move.Findings{{Reason: reason, Detail: detail}}
}

// becauseOf returns one finding whose detail names a pod.
func becauseOf(pod *v1.Pod, reason move.Reason, detail string) move.Findings {
	return move.Findings{move.Finding{Reason: reason, Detail: detail}.Naming(pod)}
}

// becauseUntil returns one finding that may expire at a time.
func becauseUntil(reason move.Reason, until time.Time, detail string) move.Findings {
	return move.Findings{{Reason: reason, Detail: detail, Until: until}}
}
