package health

import (
	"cmp"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// leaseCheckInterval is how often the Leases of the nodes are checked.
const leaseCheckInterval = time.Second

// onLeaseChange wakes the event loop only if a renewal can change a verdict. Each node renews every 10 seconds, so
// at rest renewals are nearly all that happens.
func (m *Monitor) onLeaseChange(before, after *coordinationv1.Lease) {
	node := cmp.Or(after, before).Name
	if m.hasOnlyHealthyVolumes(node) && m.leases.SyncIfAlive(node) {
		return
	}
	m.queue.add(item{kind: kindLease, name: node})
}

func (m *Monitor) hasOnlyHealthyVolumes(node string) bool {
	s := m.current.Load()
	return s != nil && !s.abnormalNodes.Has(node)
}

func (m *Monitor) syncLease(node string, now time.Time) {
	if renewed := m.leases.Sync(node, now); !renewed {
		return
	}

	m.tracker.nodeRenewed(node, now)
	if m.leases.Failed(node) || m.tracker.hasObservations(nodeOrigin(node)) {
		m.syncNode(node, now)
	}
}

// checkLeases finds the nodes whose Leases have expired. By default their volumes stay unconfirmed until
// Ready is Unknown. The circuit breaker needs them sooner, because nodes that fail together do not become
// Unknown together.
func (m *Monitor) checkLeases(now time.Time) {
	before := m.leases.Overdue()
	if changed := m.leases.FindOverdue(now); changed {
		m.signalChange()
	}

	overdue := sets.New(m.leases.Overdue()...)
	for _, node := range sets.List(overdue.Clone().Insert(before...)) {
		unobserved := overdue.Has(node) != m.tracker.hasObservations(nodeOrigin(node))
		if unobserved || m.hasNewEvidence(node) {
			m.syncNode(node, now)
		}
	}
}

// hasNewEvidence reports whether a node has begun or ceased to qualify as failed, without a change of its Node.
func (m *Monitor) hasNewEvidence(name string) bool {
	node, _ := m.listers.nodes.Get(name) // nil if deleted
	state := nodestate.Reported(node)

	// A long silence may end just after Kubernetes has given the node up, and should not wait for the next retry.
	if state.GivenUp() {
		return m.leases.IsGone(name) && !m.leases.Failed(name)
	}
	return m.leases.CanFail(name, state) != m.leases.Failed(name)
}
