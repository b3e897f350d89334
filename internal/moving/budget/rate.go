package budget

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// rateWindow is the time over which Limits.MovesPerMinute counts.
const rateWindow = time.Minute

// Spending is a number of pods granted at a time.
type Spending struct {
	At   time.Time
	Pods int
}

// CheckHoldOff makes every move wait after a start, when the ledger knows nothing.
func (b *Budget) CheckHoldOff(Request) move.Findings {
	if until := b.seen.Started.Add(b.limits.HoldOff); b.seen.Now.Before(until) {
		return move.Findings{{Reason: move.HoldOff, Until: until, Detail: "nothing moves until " + text.Time(until) + " after a start or a change of leader (--hold-off)"}}
	}
	return nil
}

// CheckRate limits the pods moved per minute. A closure larger than the limit moves after a minute
// without other moves.
func (b *Budget) CheckRate(r Request) move.Findings {
	pods := len(b.ungranted(r))
	if pods == 0 {
		return nil
	}

	spent := 0
	for _, s := range b.ledger.Spent {
		spent += s.Pods
	}
	capacity := b.limits.MovesPerMinute - spent
	if pods <= capacity || spent == 0 {
		return nil
	}

	var until time.Time
	for _, s := range b.ledger.Spent {
		capacity += s.Pods
		until = s.At.Add(rateWindow)
		if pods <= capacity {
			break
		}
	}
	return move.Findings{{Reason: move.RateLimited, Until: until, Detail: fmt.Sprintf("%d pods were moved within a minute (--moves-per-minute=%d)", spent, b.limits.MovesPerMinute)}}
}

// Backoff slows down a workload that fails over again and again: after Free moves, by Initial, doubling up to Max.
type Backoff struct {
	Free         int
	Initial, Max time.Duration
}

// after returns the delay that follows a number of moves.
func (b Backoff) after(moves int) time.Duration {
	if moves < b.Free {
		return 0
	}
	return backoff.Exponential(b.Initial, b.Max, moves-b.Free+1)
}

// Workload identifies a pod across its replacements.
type Workload struct {
	// Owner is the UID of the pods' controller, or of a pod without one.
	Owner types.UID
	// Member distinguishes the pods of one owner: the pod's name in a StatefulSet, otherwise the name of
	// its first claim.
	Member string
}

// WorkloadOf returns what the backoff counts a pod as.
func WorkloadOf(pod *v1.Pod) Workload {
	owner := metav1.GetControllerOfNoCopy(pod)
	switch {
	case owner == nil:
		return Workload{Owner: pod.UID}
	case owner.Kind == "StatefulSet":
		return Workload{Owner: owner.UID, Member: pod.Name}
	}

	for i := range pod.Spec.Volumes {
		if claim := pod.Spec.Volumes[i].PersistentVolumeClaim; claim != nil {
			return Workload{Owner: owner.UID, Member: claim.ClaimName}
		}
	}
	return Workload{Owner: owner.UID}
}

// History is how often a workload was moved, and when last.
type History struct {
	Moves int
	Last  time.Time
}

// CheckBackoff delays a workload that has been moved repeatedly, since another node is unlikely to help.
func (b *Budget) CheckBackoff(r Request) (findings move.Findings) {
	for _, pod := range b.ungranted(r) {
		h := b.before.Workloads[WorkloadOf(pod)]
		if until := h.Last.Add(b.limits.Backoff.after(h.Moves)); b.seen.Now.Before(until) {
			findings = append(findings, move.Finding{Reason: move.WorkloadBackoff, Until: until, Detail: fmt.Sprintf(
				"pod %s or its predecessors were moved %d times, last at %s; the next move is not before %s", move.PodName(pod), h.Moves, text.Time(h.Last), text.Time(until))}.Naming(pod))
		}
	}
	return findings
}
