package placement

import (
	"flag"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/names"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
)

// TestMain defaults to a number of clusters that takes seconds. Flags override it.
func TestMain(m *testing.M) {
	if err := flag.Set("rapid.checks", "1500"); err != nil {
		panic(err)
	}
	m.Run()
}

// change is what happens in a cluster: pods leave their nodes and need another one
// together, while another pod moves.
type change struct {
	leaving []*v1.Pod
	moves   []move
}

type move struct {
	pod *v1.Pod
	to  string
}

// drawChange draws one; no pod leaves a cluster in which none runs.
func drawChange(w *world) (c change) {
	running := slices.DeleteFunc(slices.Clone(w.pods), func(pod *v1.Pod) bool { return ended(pod) || !declared(w, pod) })
	if len(running) == 0 {
		return c
	}
	c.leaving = running[:min(len(running), 1+w.upTo(1, "pods that leave"))]
	if rest := running[len(c.leaving):]; len(rest) > 0 && rest[0].Spec.NodeName != "" && w.once(2, "another moves") {
		c.moves = []move{{pod: rest[0], to: pick(w, "moves to", w.nodes...).Name}}
	}
	return c
}

// ours is the group that we place, made of the pods as our caches have them.
func (c change) ours(cluster *placement.Cluster) *placement.Group {
	var leaving []*v1.Pod
	for _, pod := range c.leaving {
		leaving = append(leaving, cached(pod))
	}

	var moves placement.Moves
	for _, m := range c.moves {
		cluster.AddMove(&moves, cached(m.pod), m.to)
	}
	return cluster.Group(leaving, &moves)
}

// theirs are the pods that the scheduler knows on nodes afterwards, and those that
// it is asked about.
func (c change) theirs(w *world) (others, next []*v1.Pod) {
	for _, pod := range w.pods {
		at := slices.IndexFunc(c.moves, func(m move) bool { return m.pod == pod })
		switch {
		case slices.Contains(c.leaving, pod):
			next = append(next, w.successor(pod))
		case at >= 0:
			there := w.successor(pod)
			there.Spec.NodeName = c.moves[at].to
			others = append(others, there)
		case pod.Spec.NodeName != "" && !ended(pod): // Others are not in the scheduler's cache.
			others = append(others, pod)
		}
	}
	return others, next
}

// Both implementations agree on every node, whichever pods leave or move.
func TestAgreesWithTheScheduler(t *testing.T) {
	ctx := t.Context()
	scheduler := newScheduler(ctx, t)
	answers, sum := map[string]int{}, 0 // by filter; "" is a node that suits
	rapid.Check(t, func(r *rapid.T) {
		w := drawWorld(r)
		c := drawChange(w)
		group := c.ours(w.ours())
		others, next := c.theirs(w)
		if err := scheduler.fill(w); err != nil {
			r.Fatal(err)
		}
		for _, node := range w.nodes {
			plugin, theirs := scheduler.places(ctx, w.nodes, others, next, node.Name)
			if ours := group.Misfit(node.Name); (ours == "") != (theirs == "") {
				r.Fatalf("%s for %s, after %d moves: we say %q, the scheduler %s %q\n%s", node.Name, podNames(c.leaving), len(c.moves), ours, plugin, theirs, w)
			}
			answers[plugin]++
			sum++
		}
	})
	t.Logf("%d answers, by filter: %v", sum, answers)
	for _, plugin := range []string{
		"", names.InterPodAffinity, names.NodeAffinity, names.NodeDeclaredFeatures, names.NodePorts, names.NodeResourcesFit, names.NodeUnschedulable,
		names.NodeVolumeLimits, names.PodTopologySpread, names.TaintToleration, names.VolumeBinding, names.VolumeRestrictions, names.VolumeZone,
	} {
		if sum > 4000 && answers[plugin] == 0 {
			t.Errorf("no answer of filter %q: such clusters show nothing of it", plugin)
		}
	}
}

func ended(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
}

// declared reports whether the pod's node declares the features that the pod needs. Otherwise
// we are laxer than the scheduler: we do not require features that the current node lacks.
func declared(w *world, pod *v1.Pod) bool {
	return !pod.Spec.HostNetwork || slices.ContainsFunc(w.nodes, func(node *v1.Node) bool {
		return (pod.Spec.NodeName == "" || node.Name == pod.Spec.NodeName) && slices.Contains(node.Status.DeclaredFeatures, feature)
	})
}

func podNames(pods []*v1.Pod) (names []string) {
	for _, pod := range pods {
		names = append(names, pod.Name)
	}
	return names
}
