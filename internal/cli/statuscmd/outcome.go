package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// outcomeShownFor is how long the screen ends in the outcome of a move. Later, its pods may be elsewhere.
const outcomeShownFor = 10 * time.Minute

// listPastMoves returns the moves of all installations, the newest first.
func listPastMoves(s status.Status) []status.PastMove {
	var moves []status.PastMove
	for _, in := range s.Instances {
		moves = append(moves, in.PastMoves...)
	}
	return move.JoinPastMoves(moves)
}

// listDownNodes returns the nodes that are not Ready, by name.
func listDownNodes(s status.Status) []string {
	names := sets.New[string]()
	for _, in := range s.Instances {
		for _, n := range in.Nodes {
			if !n.NotReadySince.IsZero() {
				names.Insert(n.Name)
			}
		}
	}
	return sets.List(names)
}

// describeOutcome says where the pods of the recent moves run, or returns "" if there were none.
func (sc screen) describeOutcome(s status.Status) string {
	moves := slices.DeleteFunc(listPastMoves(s), func(m status.PastMove) bool {
		isRecent := sc.now.Sub(m.Ended) < outcomeShownFor
		return !isRecent || m.Recovered.IsZero() || m.Unwanted
	})
	if len(moves) == 0 {
		return ""
	}

	var pods []string
	var seconds int64
	nodes := sets.New[string]()
	for _, m := range moves {
		pods = append(pods, sc.namesOfMove(m)...)
		nodes.Insert(cmp.Or(m.To, "another node"))
		seconds = max(seconds, m.Recovered.Unix()-cmp.Or(m.Failed, m.Began).Unix()) // as in the history
	}

	if len(pods) == 1 {
		return fmt.Sprintf("%s runs on %s again, after %d s.", pods[0], sc.names(sets.List(nodes)), seconds)
	}
	return fmt.Sprintf("%d pods run again, after at most %d s: %s.", len(pods), seconds, sc.names(pods))
}

// namesOfMove names the pods of a move. A leader that has only finished it knows just their claims.
func (sc screen) namesOfMove(m status.PastMove) []string {
	if len(m.Pods) > 0 {
		return m.Pods
	}
	return []string{"The pod of claim " + sc.firstNames(m.Claims, 1)}
}

// describeDownNodes says what to do about the nodes that are down, and what a further failure would do. It returns "" if
// there are none.
func describeDownNodes(down []string, pods []status.Pod) string {
	if len(down) == 0 {
		return ""
	}

	advice := down[0] + " is still down: start it."
	if len(down) > 1 {
		advice = Count(len(down), "node") + " are still down: start them."
	}

	switch protected := countPods(pods, func(p status.Pod) bool { return p.DeadNode.Protected() }); {
	case !slices.ContainsFunc(pods, isAtRisk):
		return advice
	case protected == 0:
		return advice + " Until then, a second failure moves nothing."
	default:
		return advice + fmt.Sprintf(" Until then, a second failure moves only %d of %d pods.", protected, len(pods))
	}
}
