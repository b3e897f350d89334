package health

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// restore rebuilds the previous leader's state: conditions from the claims, and suspicions from the
// holds on nodes.
func (m *Monitor) restore(ctx context.Context, now time.Time) {
	for name, handle := range m.volumes.handles {
		key := volume.Key{Handle: handle}
		claim := m.listers.claimOf(name)
		hasConditions := claim != nil && len(volumehealth.Faults(claim.Status.HealthStatus)) > 0

		// Only a sweep ends such conditions, so without a Sweeper the verdict would stay for ever.
		if m.cfg.Sweeper == nil || !hasConditions {
			continue
		}

		m.tracker.restoreConditions(key, conditionsOf(claim.Status.HealthStatus), now)
		m.eventReporter.restore(m.tracker.entries[key].status(key), now)
	}

	m.restoreHolds(ctx, now)
	m.restoreLostNodes(now)
}

// restoreHolds makes a suspicion of each volume held for less than Config.SuspectFor. The times come
// from another process's clock, so future ones count as now.
//
// A hold does not record whether the node or only its path to the volume failed. So a node that is
// down or has rebooted is not suspected, nor is a fenced volume, which is held until the node is clean.
func (m *Monitor) restoreHolds(ctx context.Context, now time.Time) {
	nodes, _ := m.listers.nodes.List(labels.Everything()) // listers do not fail
	for _, node := range nodes {
		h := hold.Of(node, m.cfg.Drivers.Name())
		if h.Err != nil {
			klog.FromContext(ctx).Error(h.Err, "Failed to read the hold of a node", "node", node.Name)
			continue
		}
		if h.Rebooted || nodestate.Reported(node).Unknown() {
			continue
		}

		for _, held := range h.Record.Volumes {
			if held.Fenced {
				continue
			}

			since := h.Record.HeldSince(held).Time
			if since.After(now) {
				since = now
			}
			until := since.Add(m.cfg.SuspectFor)
			if until.After(now) && len(m.volumes.names[held.Handle]) > 0 {
				m.tracker.restoreSuspicion(volume.Key{Handle: held.Handle, Node: node.Name}, m.sourceOfHold(held.PV, node.Name), since, until)
			}
		}
	}
}

// sourceOfHold returns the source that has most likely caused a node's hold for a PersistentVolume.
func (m *Monitor) sourceOfHold(name, node string) volume.Source {
	switch pv, err := m.listers.pvs.Get(name); {
	case err == nil && slices.Contains(volume.ListedNodes(pv, volume.AnnotationMountFailedOn), node):
		return volume.SourceMount
	case m.cfg.LegacyAbnormal == LegacyFailover:
		return volume.SourceController
	}
	return volume.SourcePodStatus
}
