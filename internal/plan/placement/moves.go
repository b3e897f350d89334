package placement

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Moves are pods that leave their nodes for others. Each pod is placed after all earlier ones, so they are indexed as
// they are added. The zero value has none.
type Moves struct {
	// all has them in the order of AddMove, and repelling those of them whose pods have anti-affinity.
	all, repelling []move
	left           map[types.UID]bool
	// arrived has their successors by the node that they go to.
	arrived map[string][]*podInfo
}

type move struct {
	// podInfo is that of the successor.
	*podInfo
	to string
}

// AddMove notes the destination of a pod, unless it has one.
func (c *Cluster) AddMove(moves *Moves, pod *v1.Pod, to string) {
	if !moves.left[pod.UID] {
		moves.add(move{c.successorOf(pod).podInfo, to})
	}
}

func (m *Moves) add(next move) {
	if m.left == nil {
		m.left = map[types.UID]bool{}
		m.arrived = map[string][]*podInfo{}
	}

	m.all = append(m.all, next)
	m.left[next.pod.UID] = true
	m.arrived[next.to] = append(m.arrived[next.to], next.podInfo)
	if len(next.antiAffinityTerms) > 0 {
		m.repelling = append(m.repelling, next)
	}
}

// Len returns the number of moves.
func (m *Moves) Len() int { return len(m.all) }

// Truncate takes back all moves but the first n.
func (m *Moves) Truncate(n int) {
	for _, undone := range m.all[n:] {
		delete(m.left, undone.pod.UID)
		m.arrived[undone.to] = withoutLast(m.arrived[undone.to])
		if len(undone.antiAffinityTerms) > 0 {
			m.repelling = withoutLast(m.repelling)
		}
	}
	m.all = m.all[:n]
}

func withoutLast[T any](list []T) []T { return list[:len(list)-1] }

// Clone returns moves that can be changed without effect on these.
func (m *Moves) Clone() *Moves {
	clone := &Moves{}
	for _, planned := range m.all {
		clone.add(planned)
	}
	return clone
}
