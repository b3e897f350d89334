package budget

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Limits are the operator's settings.
type Limits struct {
	// MaxFailingNodes limits the failing nodes, and the held ones. "100%" is no limit.
	MaxFailingNodes intstr.IntOrString
	// MaxSilentNodes replaces it for silent nodes, unless it is zero.
	MaxSilentNodes intstr.IntOrString
	// Cooldown is the first pause of the open circuit breaker.
	Cooldown time.Duration
	// EarlyTrial replaces the first pause by EarlyTrialAfter, while all failures are errors on nodes that respond.
	EarlyTrial     bool
	HoldOff        time.Duration
	MovesPerMinute int
	Backoff        Backoff
}

// Ledger is what one decision hands to the next. A new leader starts with an empty one, and with the hold-off.
type Ledger struct {
	// Breakers has those that are not closed.
	Breakers map[Circuit]Breaker
	// Machines is the circuit breaker of all nodes, which only a power-off must pass.
	Machines Breaker
	Trials   []Trial
	// Spent are the moves of the last minute, oldest first.
	Spent []Spending
	// Grants are by the UID of a pod or a VolumeAttachment.
	Grants    map[types.UID]Grant
	Workloads map[Workload]History
}

func (l Ledger) clone() Ledger {
	c := Ledger{Breakers: maps.Clone(l.Breakers), Machines: l.Machines, Trials: slices.Clone(l.Trials), Spent: slices.Clone(l.Spent), Grants: map[types.UID]Grant{}, Workloads: map[Workload]History{}}
	maps.Copy(c.Grants, l.Grants)
	maps.Copy(c.Workloads, l.Workloads)
	return c
}

// Observation is the cluster as the limits see it. Its lists are sorted.
type Observation struct {
	// Now is the time of the plan, and Started is when this process began to lead.
	Now, Started time.Time

	// Drivers are those whose pods may move.
	Drivers []string
	// NodesWithDriver counts the nodes that have one of these drivers. Its failing nodes are those that are not Ready.
	NodesWithDriver Count
	// Machines counts all nodes. A node fails there as soon as its Lease is overdue.
	Machines Count
	// DownSince has when each of those failing or excluded nodes failed. It omits the ones that are failing just now.
	DownSince map[string]time.Time
	// Unconfirmed are the nodes whose failures are reported, and may soon count.
	Unconfirmed []string
	// Reconnecting are the nodes whose kubelets seem to have lost only the API server of a dead machine.
	Reconnecting []string
	// JustReturned is how many nodes have been Ready for less than nodestate.ReturnWithin.
	JustReturned int
	// Paths has an entry for each storage with a volume that is reported to fail.
	Paths map[move.Storage]Paths
	// Held are the nodes with the hold's taint.
	Held []string
	// Present has the UIDs of the pods and attachments that are still on the failing nodes.
	Present sets.Set[types.UID]

	StorageOf func(volume.Handle) move.Storage
	StateOf   func(node string) nodestate.State
	UsersOf   func([]volume.Handle) []User
}

// Paths describes the lost paths to one storage, and those to the driver's other classes that were lost together with them.
type Paths struct {
	// Classes are the StorageClasses of all those volumes.
	Classes []string
	// Lost are the nodes that are up and have lost a volume. Unconfirmed are those that may soon count.
	Lost, Unconfirmed []string
	// Since has when each of those nodes lost its latest volume.
	Since map[string]time.Time
	// MayBeDown is true if paths are lost on several nodes, while the storage is not known to work on any other.
	MayBeDown bool
	// Hangs is true if a volume stalls, is not released by its node, or is on a node that does not respond.
	Hangs bool
}

// Request is a closure that would leave its node.
type Request struct {
	Node        string
	Pods        []*v1.Pod
	Attachments []types.UID
	Volumes     []volume.Handle
}

// Budget applies the limits during one decision.
type Budget struct {
	limits Limits
	seen   Observation
	// limit is how many nodes may fail at once, and also how many may be held.
	limit int
	// before is the ledger as the last decision left it, and ledger is the one that this decision changes.
	before, ledger Ledger
	// held are the nodes that are held, or about to be.
	held sets.Set[string]
	// begun are the objects whose moves this decision has begun.
	begun sets.Set[types.UID]
	// known has what was found out about each circuit.
	known *known
}

// Observe brings a copy of the ledger up to date. It also returns the trials that have just succeeded.
func Observe(limits Limits, ledger Ledger, seen Observation) (b *Budget, succeeded []Trial) {
	b = &Budget{
		limits: limits, seen: seen, before: ledger, ledger: ledger.clone(), held: sets.New(seen.Held...),
		begun: sets.New[types.UID](), limit: breakerLimit(limits.MaxFailingNodes, seen.NodesWithDriver.Nodes), known: newKnown(),
	}

	b.ledger.Spent = slices.DeleteFunc(b.ledger.Spent, func(s Spending) bool { return seen.Now.Sub(s.At) >= rateWindow })

	succeeded = b.updateTrials()
	b.advanceBreakers()

	b.ledger.Trials = slices.DeleteFunc(b.ledger.Trials, func(t Trial) bool { return len(b.testedBy(t)) == 0 })
	b.updateGrants()
	return b, succeeded
}

// Close drops what has expired, and returns the ledger.
func (b *Budget) Close() Ledger {
	b.expireGrants()
	maps.DeleteFunc(b.ledger.Workloads, func(_ Workload, h History) bool { return b.seen.Now.Sub(h.Last) > 2*b.limits.Backoff.Max })
	return b.ledger
}

// Forecaster returns a function that gives the Budget which would follow this closed one if one more node failed.
func (b *Budget) Forecaster() func(node string, stateOf func(string) nodestate.State) *Budget {
	// This much is copied for each node, so it omits what decides nothing.
	live := Ledger{Breakers: b.ledger.Breakers, Machines: b.ledger.Machines, Trials: b.ledger.Trials, Spent: b.ledger.Spent, Grants: maps.Clone(b.ledger.Grants)}
	maps.DeleteFunc(live.Grants, func(_ types.UID, g Grant) bool { return !g.Gone.IsZero() && !b.awaitsSuccessor(g) })

	return func(node string, stateOf func(string) nodestate.State) *Budget {
		next := *b
		next.before = b.ledger
		next.ledger = live.clone()
		next.held = b.held.Clone()
		next.begun = sets.New[types.UID]()
		next.known = newKnown()

		// Finding them reads all pods, and only a later decision would need them.
		next.seen.UsersOf = func([]volume.Handle) []User { return nil }
		next.seen.StateOf = stateOf
		next.seen.NodesWithDriver = b.seen.NodesWithDriver.with(node)
		next.seen.Machines = b.seen.Machines.with(node)

		next.advanceBreakers()
		return &next
	}
}
