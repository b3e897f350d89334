package hacontroller

import (
	"cmp"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// requests makes a NodeTargeter of a Targeter. It remembers a name for the nodes that it was sent for, as long
// as it has targets there. On another node the volume needs a new signal.
type requests struct {
	targeter Targeter

	mu     sync.Mutex
	byNode map[string]sets.Set[string]
}

// Targets is called with each name from the channel.
func (r *requests) Targets(pv string) ([]Target, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	targets, ok := r.targeter.Targets(pv)
	if !ok {
		return nil, false
	}
	for _, t := range targets {
		if r.byNode[t.Node] == nil {
			r.byNode[t.Node] = sets.New[string]()
		}
		r.byNode[t.Node].Insert(pv)
	}
	return targets, true
}

// TargetsOn asks for the targets of the node's names again, and joins the closures that overlap.
func (r *requests) TargetsOn(node string) (closures [][]Target) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, pv := range sets.List(r.byNode[node]) {
		targets, ok := r.targeter.Targets(pv)
		joined := slices.DeleteFunc(slices.Clone(targets), func(t Target) bool { return t.Node != node })
		if !ok || len(joined) == 0 {
			r.byNode[node].Delete(pv)
			continue
		}

		closures = slices.DeleteFunc(closures, func(other []Target) bool {
			if !overlap(joined, other) {
				return false
			}
			joined = union(joined, other)
			return true
		})
		closures = append(closures, joined)
	}

	if len(closures) == 0 {
		delete(r.byNode, node)
	}
	return closures
}

// overlap reports whether two closures of a node have a volume in common.
func overlap(a, b []volume.Target) bool {
	return slices.ContainsFunc(b, func(t volume.Target) bool { return indexOf(a, t.PV) >= 0 })
}

func union(a, b []volume.Target) []volume.Target {
	for _, t := range b {
		if i := indexOf(a, t.PV); i < 0 {
			a = append(a, t)
		} else {
			a[i].PodUIDs = sets.List(sets.New(a[i].PodUIDs...).Insert(t.PodUIDs...))
			a[i].StayingPodUIDs = slices.Concat(a[i].StayingPodUIDs, t.StayingPodUIDs)
			a[i].StopFirstUIDs = slices.Sorted(slices.Values(slices.Concat(a[i].StopFirstUIDs, t.StopFirstUIDs)))
			a[i].NodeFailed = a[i].NodeFailed || t.NodeFailed

			// The closures now move as one, so the objection of either to a fence holds for both. Otherwise a pod that can
			// write beyond the fence could be force-deleted with the others.
			a[i].NoFence = cmp.Or(a[i].NoFence, t.NoFence)
		}
	}
	return a
}

func indexOf(targets []volume.Target, pv string) int {
	return slices.IndexFunc(targets, func(t volume.Target) bool { return t.PV == pv })
}
