package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A kubelet can renew its Lease and yet stop no pod, or unmount nothing. No source reports that, so a volume that is
// overdue to leave its node counts as a report (ADR 22).

// reasonStuck is the reason of the condition for such a volume.
const reasonStuck = "NotReleased"

func stuckOrigin(node string) origin { return origin{source: volume.SourceStuck, object: node} }

const (
	// UnmountTimeout is how long after the grace period of its pods a Ready node may keep a volume for which a successor
	// waits. Then the volume counts as failed there.
	UnmountTimeout = 6 * time.Minute
	// NotReadyUnmountTimeout replaces it for a node that renews its Lease, but is not Ready.
	NotReadyUnmountTimeout = 2 * time.Minute
)

// stuckVolume has the times, by this process's clock, since which a volume should have left its node, and since
// which that node has also been not Ready.
type stuckVolume struct{ since, notReadySince time.Time }

func (s stuckVolume) isOverdue(now time.Time) bool {
	return s.isOnBrokenNode(now) || now.Sub(s.since) >= UnmountTimeout
}

func (s stuckVolume) isOnBrokenNode(now time.Time) bool {
	return !s.notReadySince.IsZero() && now.Sub(s.notReadySince) >= NotReadyUnmountTimeout
}

// checkStuck reports the volumes that are overdue, and ends the reports of the others.
func (m *Monitor) checkStuck(now time.Time) {
	before := m.stuck
	readings := map[string][]volume.Reading{}
	m.stuck = map[volume.Key]stuckVolume{}
	m.updateUnfinishedMounts()

	for key := range m.findWanted() {
		node, _ := m.listers.nodes.Get(key.Node) // nil if deleted
		if !m.shouldHaveLeft(key, node, now) {
			continue
		}

		s := stuckVolume{since: move.Earlier(before[key].since, now)}
		if !nodestate.Reported(node).Ready() {
			s.notReadySince = move.Earlier(before[key].notReadySince, now)
		}
		m.stuck[key] = s

		// A fence would take the disk away in the middle of an fsck. A node that is cut off has lost it already,
		// and one that stays not Ready has failed whatever its mounts do.
		isSpared := m.mayStillBeMounting(key) && !m.isCutOff(key.Node) && !s.isOnBrokenNode(now)
		// A slow unmount gets its whole deadline, because it may be flushing data.
		if s.isOverdue(now) && !isSpared {
			readings[key.Node] = append(readings[key.Node], stuckReading(key, now))
		}
	}

	nodes := sets.KeySet(readings)
	for key := range before {
		nodes.Insert(key.Node)
	}
	for node := range nodes {
		m.tracker.observeObject(stuckOrigin(node), readings[node], now)
	}
}

// inheritMounts assumes the worst of each mount that no pod shows to be complete, since a new leader has not seen it begin.
func (m *Monitor) inheritMounts() {
	m.unfinishedMounts = sets.New[volume.Key]()
	for _, at := range m.attachments.byName {
		m.unfinishedMounts.Insert(at.key)
	}

	m.updateUnfinishedMounts()
}

// updateUnfinishedMounts notes the volumes that a kubelet has begun to mount. Each stays noted, also after its pod was
// deleted, until a pod has started with it or the node has released it.
func (m *Monitor) updateUnfinishedMounts() {
	pods, _ := m.listers.pods.List(labels.Everything()) // listers do not fail
	for _, pod := range pods {
		if pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil || !move.WaitsForMounts(pod) {
			continue
		}
		// A kubelet that has not reported the pod may be stuck with an older mount of the volume.
		if len(pod.Status.ContainerStatuses) == 0 {
			continue
		}

		for name := range kube.ClaimNames(pod) {
			pv, _ := volumeOfPod(pod, name, &m.listers)
			if handle := handleOf(m.cfg.Drivers, pv); handle != "" {
				m.unfinishedMounts.Insert(volume.Key{Handle: handle, Node: pod.Spec.NodeName})
			}
		}
	}

	for key := range m.unfinishedMounts {
		hasMounted := func(pod *v1.Pod) bool { return pod.Spec.NodeName == key.Node && !move.WaitsForMounts(pod) }
		if m.isDeleted(key.Node) || !m.mayBeMounted(key) || slices.ContainsFunc(m.podsUsing(key.Handle), hasMounted) {
			m.unfinishedMounts.Delete(key)
		}
	}
}

// mayStillBeMounting reports whether a node may be checking or creating a volume's filesystem, or changing its owner.
func (m *Monitor) mayStillBeMounting(key volume.Key) bool {
	return m.unfinishedMounts.Has(key) || slices.ContainsFunc(m.volumes.of(key.Handle), func(name string) bool {
		pv := m.listers.persistentVolume(name)
		return pv != nil && slices.Contains(volume.ListedNodes(pv, volume.AnnotationMountFailedOn), key.Node)
	})
}

func stuckReading(key volume.Key, now time.Time) volume.Reading {
	condition := volume.Condition{Kind: volume.Inaccessible, Reason: reasonStuck, Message: "its pods there were deleted, and the node has not released it in time"}
	return volume.Reading{Key: key, Source: volume.SourceStuck, Conditions: []volume.Condition{condition}, Started: now}
}

// findWanted returns the volumes that keep a successor from starting for as long as they stay on a node.
func (m *Monitor) findWanted() sets.Set[volume.Key] {
	wanted := sets.New[volume.Key]()
	awaited := sets.New[volume.Handle]()
	pods, _ := m.listers.pods.List(labels.Everything()) // listers do not fail
	for _, pod := range pods {
		// A StatefulSet creates the successor only once the pod is gone.
		keepsName := move.AwaitsKubelet(pod) && move.IsOwnedBy(pod, "StatefulSet")
		waits := pod.DeletionTimestamp == nil && pod.Status.Phase == v1.PodPending
		if !keepsName && !waits {
			continue
		}

		for name := range kube.ClaimNames(pod) {
			pv, _ := volumeOfPod(pod, name, &m.listers)
			handle := handleOf(m.cfg.Drivers, pv)
			// The volume is of another driver, or the pod has no node at which it could wait.
			if handle == "" || pod.Spec.NodeName == "" {
				continue
			}

			switch {
			case keepsName:
				wanted.Insert(volume.Key{Handle: handle, Node: pod.Spec.NodeName})
			case volume.Exclusive(pv):
				awaited.Insert(handle)
			}
		}
	}

	for _, at := range m.attachments.byName {
		if awaited.Has(at.key.Handle) && m.mayBeMounted(at.key) {
			wanted.Insert(at.key)
		}
	}
	return wanted
}

func (m *Monitor) mayBeMounted(key volume.Key) bool {
	node, err := m.listers.nodes.Get(key.Node)
	return err != nil || kube.VolumeInUse(node, m.cfg.Drivers.UniqueName(key.Handle))
}

// shouldHaveLeft reports whether the grace period of each pod that uses a volume on a node is over. A node that is
// down has its own report.
func (m *Monitor) shouldHaveLeft(key volume.Key, node *v1.Node, now time.Time) bool {
	if m.tracker.hasObservations(nodeOrigin(key.Node)) || nodestate.Reported(node).Unknown() {
		return false
	}

	// Only the node plugin can unmount. A fence during its upgrade would leave a sound node held until it reboots.
	if nodestate.Reported(node).Ready() && m.lacksPluginFor(key) {
		return false
	}

	return !slices.ContainsFunc(m.podsUsing(key.Handle), func(pod *v1.Pod) bool {
		// Until its grace period is over, a pod may use its volume.
		mayRun := pod.DeletionTimestamp == nil || now.Before(pod.DeletionTimestamp.Time)
		return pod.Spec.NodeName == key.Node && mayRun
	})
}

// lacksPluginFor reports whether a kubelet reports that the plugin of a volume's driver is not registered.
func (m *Monitor) lacksPluginFor(key volume.Key) bool {
	csiNode, err := m.listers.csiNodes.Get(key.Node)
	return err == nil && !kube.CanMount(csiNode, m.cfg.Drivers.DriverOf(key.Handle))
}

// readStuck confirms the volumes of a check, unless the live Node shows an unmount that the cache has missed.
func (m *Monitor) readStuck(ctx context.Context, c check) (readings []volume.Reading, _ error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	node, err := m.cfg.Client.CoreV1().Nodes().Get(ctx, c.node, metav1.GetOptions{})
	deleted := apierrors.IsNotFound(err)
	if err != nil && !deleted {
		return nil, fmt.Errorf("reading node %s: %w", c.node, err)
	}

	for _, key := range c.keys {
		mounted := deleted || kube.VolumeInUse(node, m.cfg.Drivers.UniqueName(key.Handle))
		if mounted == m.mayBeMounted(key) {
			readings = append(readings, stuckReading(key, m.cfg.Clock.Now()))
		}
	}
	return readings, nil
}
