package health

import (
	"cmp"
	"context"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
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

func (m *Monitor) triggerLeaseCheck() {
	runner.Signal(m.newEvidence)
}

// Evidence returns what the probes of the kubelets' ports and the power devices have shown. Changed signals a change.
func (m *Monitor) Evidence() volume.NodeEvidence { return m.leases.Evidence() }

// APIAvailableFor returns how long the API server has been up without interruption. It is zero during an outage.
func (m *Monitor) APIAvailableFor() time.Duration { return m.leases.APIAvailableFor() }

// NoteReadsOff records whether a tested power device reads a machine as off. renewTime is that of the node's Lease
// before the device was asked.
func (m *Monitor) NoteReadsOff(node string, renewTime time.Time, off bool) {
	m.leases.NoteReadsOff(node, renewTime, off)
	m.triggerLeaseCheck()
}

// NoteDeviceChecked records that the node's power devices have been checked, and read after that.
func (m *Monitor) NoteDeviceChecked(node string, renewTime time.Time) {
	m.leases.NoteDeviceChecked(node, renewTime)
	m.triggerLeaseCheck()
}

// FailedEarly reports whether a node has failed while its Ready condition does not show it.
func (m *Monitor) FailedEarly(node string) bool { return m.leases.FailedEarly(node) }

// NodeFailedEarly is FailedEarly, confirmed by the Lease on the API server.
func (m *Monitor) NodeFailedEarly(ctx context.Context, node string) (bool, error) {
	if !m.FailedEarly(node) {
		return false, nil
	}
	return m.NodeFailed(ctx, node)
}

// Overdue returns the sorted names of the nodes that no longer renew their Leases, whether Kubernetes has
// noticed or not. The slice is read-only.
func (m *Monitor) Overdue() []string { return m.leases.Overdue() }

// NodeFailed reports whether a node has failed by its Lease, which is read from the API
// server. Its Ready condition may not show it yet.
func (m *Monitor) NodeFailed(ctx context.Context, node string) (bool, error) {
	return m.leases.ReadFailed(ctx, node)
}

// NodeRenewed reports whether a node has failed, and its Lease on the API server has been renewed since.
func (m *Monitor) NodeRenewed(ctx context.Context, node string) (bool, error) {
	return m.leases.ReadRenewed(ctx, node)
}

// NodeStillFailed is NodeFailed, and false after an outage of the API server until the node has had time
// to renew its Lease.
func (m *Monitor) NodeStillFailed(ctx context.Context, node string) (bool, error) {
	return m.leases.ReadStillFailed(ctx, node)
}

// LastHeartbeat returns a node's last sign of life, or zero, and whether the next is overdue. It is for display only.
func (m *Monitor) LastHeartbeat(node string) (at time.Time, overdue bool) {
	return m.leases.LastHeartbeat(node)
}

// RenewTime returns the time in a node's Lease, which is by that node's clock. It is zero if there is none.
func (m *Monitor) RenewTime(node string) time.Time {
	return nodestate.NewLeaseCache(m.cfg.LeaseInformer.GetIndexer()).RenewTime(node)
}

// Undecided returns the nodes of which LastHeartbeat cannot know yet whether their heartbeat is overdue.
func (m *Monitor) Undecided() []string { return m.leases.Undecided() }

// NotRenewing returns the nodes for which LastHeartbeat may report an overdue heartbeat.
func (m *Monitor) NotRenewing() []string { return m.leases.NotRenewing() }
