package hacontroller

import (
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// requests makes a NodeTargeter of a Targeter. It remembers each name for as long as it has targets.
type requests struct {
	targeter Targeter

	mu  sync.Mutex
	pvs sets.Set[string]
}

// Targets is called with each name from the channel.
func (r *requests) Targets(pv string) ([]Target, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	targets, ok := r.targeter.Targets(pv)
	if ok {
		r.pvs.Insert(pv)
	} else {
		r.pvs.Delete(pv)
	}
	return targets, ok
}

// TargetsOn asks for the targets of all names again, and joins the closures on node that overlap.
func (r *requests) TargetsOn(node string) (closures [][]Target) {
	r.mu.Lock()
	pvs := sets.List(r.pvs)
	r.mu.Unlock()
	for _, pv := range pvs {
		targets, ok := r.Targets(pv)
		joined := slices.DeleteFunc(slices.Clone(targets), func(t Target) bool { return t.Node != node })
		if !ok || len(joined) == 0 {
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
		}
	}
	return a
}

func indexOf(targets []volume.Target, pv string) int {
	return slices.IndexFunc(targets, func(t volume.Target) bool { return t.PV == pv })
}
