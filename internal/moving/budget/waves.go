package budget

import (
	"cmp"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// The limit exists to notice a common cause, so it counts the failures that come together. Those form a wave. An earlier
// wave that was within the limit is no evidence against a new failure, whatever has stayed on its nodes (ADR 60).

const (
	// Together is the longest time between two failures of one wave. It covers the different times that a dead node, a
	// stall and a lost path take to show.
	Together = 2 * time.Minute
	// togetherWithDead replaces it after a node that shows no life. Its pods leave as soon as it has failed, so a longer
	// time would count it only if some stay, such as a Job's. It covers the nodes that were overdue by then.
	togetherWithDead = 35 * time.Second
)

// Circuit names the failures that one circuit breaker judges: the nodes that are down and, if it has a storage's lost
// paths, those too.
type Circuit struct {
	move.Storage
	HasPaths bool
}

// machines is the circuit of all nodes, with a driver or without.
var machines = Circuit{}

// NodesOf returns the circuit that all volumes of a driver share.
func NodesOf(driver string) Circuit { return Circuit{Storage: move.Storage{Driver: driver}} }

// PathsTo returns the circuit of one storage.
func PathsTo(storage move.Storage) Circuit { return Circuit{Storage: storage, HasPaths: true} }

func (b *Budget) pathsOf(circuit Circuit) Paths {
	if !circuit.HasPaths {
		return Paths{}
	}
	return b.seen.Paths[circuit.Storage]
}

// domainWith returns the failures that would count in a circuit if some more nodes failed too.
func (b *Budget) domainWith(circuit Circuit, more []string) Domain {
	paths := b.pathsOf(circuit)
	count := b.seen.NodesWithDriver
	if circuit == machines {
		count = b.seen.Machines
	}
	down := count.Failing

	judge := func(failing []string) Domain {
		count := count
		count.Failing = union(failing)
		return b.judge(circuit, count)
	}

	// While a mass failure lasts, each further failure is a part of it. Otherwise a node that returns for a moment, or is
	// deleted, would split it into waves that are each within the limit.
	massFailureAt := b.breakerOf(circuit).LastFailure
	failedAt := func(node string) time.Time {
		return move.Earlier(cmp.Or(b.seen.DownSince[node], paths.Since[node], b.seen.Now), massFailureAt)
	}

	waves := b.splitIntoWaves(union(down, paths.Lost, more), failedAt)
	var failing, earlier []string
	for i, wave := range waves {
		if isLatest := i == len(waves)-1; isLatest || judge(wave).exceedsLimit() {
			failing = append(failing, wave...)
		} else {
			earlier = append(earlier, wave...)
		}
	}

	// A node that has only lost a volume still works. One that is down still counts against the majority.
	earlier = slices.DeleteFunc(earlier, func(node string) bool { return !contains(down, node) })
	count.Nodes -= len(earlier)
	count.Excluded = union(count.Excluded, earlier)

	d := judge(failing)
	if len(failing) > 0 {
		d.LastFailure = failedAt(failing[len(failing)-1])
	}
	return d
}

// breakerOf returns the circuit breaker that the moves of a circuit must pass.
func (b *Budget) breakerOf(circuit Circuit) Breaker {
	switch circuit {
	case machines:
		return b.ledger.Machines
	case anyDriver:
		return b.ledger.Strictest()
	}
	return cmp.Or(b.ledger.Breakers[circuit], b.ledger.Breakers[NodesOf(circuit.Driver)])
}

// judge applies the limits of a circuit to a count.
func (b *Budget) judge(circuit Circuit, count Count) Domain {
	paths := b.pathsOf(circuit)
	d := newDomain(count, b.limits.MaxFailingNodes, b.limits.MaxSilentNodes)
	d.Lost = slices.DeleteFunc(slices.Clone(paths.Lost), func(node string) bool { return !d.has(node) })

	// A stall shows only when a pod uses its volume, so one outage of the storage can show on the nodes minutes
	// apart. Earlier waves therefore count too if a volume hangs. Otherwise each node would be fenced in turn for
	// a fault of the storage.
	isWidespread := len(d.Lost) > 1 || paths.Hangs && len(paths.Lost) > 1
	d.StorageIsDown = isWidespread && paths.MayBeDown

	// The user can switch off the limit on moves, but never the one on power-offs.
	if b.limit == NoLimit && circuit != machines {
		d.Limit = NoLimit
	}
	return d
}

// splitIntoWaves groups nodes by when they failed, the earliest first.
func (b *Budget) splitIntoWaves(nodes []string, failedAt func(node string) time.Time) (waves [][]string) {
	nodes = slices.SortedStableFunc(slices.Values(nodes), func(a, b string) int { return failedAt(a).Compare(failedAt(b)) })

	var waveEnds time.Time
	for _, node := range nodes {
		if failedAt(node).After(waveEnds) {
			waves = append(waves, nil)
		}
		waves[len(waves)-1] = append(waves[len(waves)-1], node)

		lasts := Together
		if state := b.seen.StateOf(node); !state.Responds() && !state.ShowsLife {
			lasts = togetherWithDead
		}
		waveEnds = move.Latest(waveEnds, failedAt(node).Add(lasts))
	}
	return waves
}

func union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func contains(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
