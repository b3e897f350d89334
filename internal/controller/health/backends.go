package health

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// StorageUnreachable on a CSINode names neither a volume nor a backend, and a driver may serve several arrays. So the
// report makes a volume inaccessible only if its pod fails too. For the node's other volumes it counts as degraded.

// otherBackend begins the message of a condition that may be about another volume's backend.
const otherBackend = "the node cannot reach one of the driver's backends, which may not be that of this volume"

// podFailsWithin is how long a pod may stay Ready without its backend: its I/O hangs for two minutes or so, and then its
// probes take their time. A pod that has worked for longer uses another backend.
const podFailsWithin = 5 * time.Minute

func markAsOfOtherBackend(c volume.Condition) volume.Condition {
	c.Kind = volume.Degraded
	c.Message = strings.TrimSuffix(otherBackend+": "+c.Message, ": ")
	return c
}

// reportsStorageHealth reports whether a node's CSINode has a fault of any driver.
func (m *Monitor) reportsStorageHealth(node string) bool {
	csiNode, err := m.listers.csiNodes.Get(node)
	if err != nil {
		return false
	}

	isFault := func(c storagev1.StorageHealthCondition) bool { return c.Status != storagev1.StorageHealthy }
	for i := range csiNode.Status.StorageHealth {
		if slices.ContainsFunc(csiNode.Status.StorageHealth[i].HealthConditions, isFault) {
			return true
		}
	}
	return false
}

// backendLosses returns when each report StorageUnreachable of a volume's node and driver began, by the kubelet's clock.
func (m *Monitor) backendLosses(key volume.Key) (losses []time.Time) {
	csiNode, err := m.listers.csiNodes.Get(key.Node)
	if err != nil {
		return nil
	}

	conditions, _ := storageHealthOf(csiNode, m.cfg.Drivers.DriverOf(key.Handle))
	for _, c := range conditions {
		if c.Status == storagev1.StorageUnreachable {
			losses = append(losses, c.LastTransitionTime.Time)
		}
	}
	return losses
}

// failsWithItsBackend reports whether a volume's pod stopped being Ready at about the time when its node lost a backend.
func (m *Monitor) failsWithItsBackend(key volume.Key) bool {
	losses := m.backendLosses(key)
	if len(losses) == 0 {
		return false
	}

	// Any pod is unready while it waits for its mount or stops, so that shows nothing.
	pods := slices.DeleteFunc(m.podsUsing(key.Handle), func(pod *v1.Pod) bool {
		return pod.Spec.NodeName != key.Node || pod.DeletionTimestamp != nil || move.WaitsForMounts(pod)
	})
	if len(pods) == 0 {
		return m.wasFoundUnreachable(key) // a move that has begun must be able to finish
	}

	for _, pod := range pods {
		for _, lostAt := range losses {
			// A pod that has mounted the volume after the report has reached its backend.
			isNewer := pod.CreationTimestamp.After(lostAt)
			wasUnreadyBefore := lostAt.Sub(move.ReadyChangedAt(pod)) > kubeletProbesWithin
			hasOutlivedReport := move.ReadyChangedAt(pod).Sub(lostAt) > podFailsWithin
			if !move.IsReady(pod) && !isNewer && !wasUnreadyBefore && !hasOutlivedReport {
				return true
			}
		}
	}
	return false
}

func (m *Monitor) wasFoundUnreachable(key volume.Key) bool {
	o := origin{source: volume.SourceCSINodeStatus, object: key.Node}
	return m.tracker.byOrigin[o].Has(key) && m.tracker.entries[key].observations[o].failing()
}
