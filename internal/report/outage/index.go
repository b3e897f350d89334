package outage

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// A full node has as many moves as outages. These indexes connect the two without comparing each with each.

// volumeNamesOf returns the PersistentVolumes to which a pod's claims are bound.
func (t *Tracker) volumeNamesOf(pod *v1.Pod) (names []string) {
	for _, claim := range t.reader.ClaimsOf(pod) {
		if claim.Spec.VolumeName != "" {
			names = append(names, claim.Spec.VolumeName)
		}
	}
	return names
}

// onNode is a pod or a PersistentVolume on a node.
type onNode struct{ name, node string }

// moveIndex finds the moves of a pod. Its maps have positions in all.
type moveIndex struct {
	all             []move.Progress
	byPod, byVolume map[onNode][]int
}

func indexMoves(moves []move.Progress) moveIndex {
	index := moveIndex{all: moves, byPod: map[onNode][]int{}, byVolume: map[onNode][]int{}}
	for i, m := range moves {
		for _, pod := range m.Pods {
			key := onNode{pod, m.Node}
			index.byPod[key] = append(index.byPod[key], i)
		}
		for _, pv := range m.Volumes {
			key := onNode{pv, m.Node}
			index.byVolume[key] = append(index.byVolume[key], i)
		}
	}
	return index
}

// of returns the moves from a node that take a pod or one of its volumes, in their first order.
func (index moveIndex) of(node, pod string, volumes []string) (moves []move.Progress) {
	found := slices.Clone(index.byPod[onNode{pod, node}])
	for _, pv := range volumes {
		found = append(found, index.byVolume[onNode{pv, node}]...)
	}

	slices.Sort(found)
	for _, i := range slices.Compact(found) {
		moves = append(moves, index.all[i])
	}
	return moves
}

// outageIndex finds the outages of a past move.
type outageIndex struct {
	byPod map[string]outage
	// byVolume has the pods that use a volume, by the node on which their outages began.
	byVolume map[onNode][]string
}

func (t *Tracker) indexOutages(byPod map[string]outage) outageIndex {
	index := outageIndex{byPod: byPod, byVolume: map[onNode][]string{}}
	for name, o := range byPod {
		for _, pv := range t.volumeNamesOf(o.pod) {
			key := onNode{pv, o.node}
			index.byVolume[key] = append(index.byVolume[key], name)
		}
	}
	return index
}

// of returns the outages of a move's pods, and of the other users of its volume on the old node. Some may come twice.
func (index outageIndex) of(pv *v1.PersistentVolume, m status.PastMove) (outages []outage) {
	for _, name := range slices.Concat(m.Pods, index.byVolume[onNode{pv.Name, m.From}]) {
		if o, isDown := index.byPod[name]; isDown {
			outages = append(outages, o)
		}
	}
	return outages
}
