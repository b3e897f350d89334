package outage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// A StatefulSet looks the same whether it has lost a member, or is starting or scaling up. This file tells them apart:
// each replica sees a member leave a node that ha-sidecar acts on, and the open record of the move tells a later process.

// RemovedMember is a pod that its StatefulSet lacks because of a move or a power-off.
type RemovedMember struct {
	Set *appsv1.StatefulSet
	// Pod is the deleted pod, or a placeholder for it.
	Pod   *v1.Pod
	Since time.Time
}

// removedMembers has them by namespace and name. The records are not enough: a member without a lasting claim has none,
// and on a share the record of the next move replaces it.
type removedMembers struct {
	mu     sync.Mutex
	byName map[string]RemovedMember
}

// RemovedMembers returns the pods that StatefulSets still want, and lack because of ha-sidecar.
func (t *Tracker) RemovedMembers() []RemovedMember {
	t.removed.mu.Lock()
	defer t.removed.mu.Unlock()

	for _, m := range t.openRecords() {
		for _, name := range m.Pods {
			if _, known := t.removed.byName[name]; !known {
				t.removed.byName[name] = RemovedMember{Pod: t.ofMovedPod(failure{}, m, name, "").pod, Since: m.Ended}
			}
		}
	}

	t.forgetReturnedMembers()
	return slices.Collect(maps.Values(t.removed.byName))
}

// noteRemoval sees each change of a pod or a StatefulSet.
func (t *Tracker) noteRemoval(before, after any) {
	t.removed.mu.Lock()
	defer t.removed.mu.Unlock()

	if pod, isPod := before.(*v1.Pod); isPod && after == nil && t.takesPodsFrom(pod.Spec.NodeName) {
		t.removed.byName[move.PodName(pod)] = RemovedMember{Pod: pod, Since: t.cfg.Clock.Now()}
	}
	t.forgetReturnedMembers()
}

// forgetReturnedMembers keeps only the pods that a set lacks, and renews their sets. The caller holds the lock.
func (t *Tracker) forgetReturnedMembers() {
	for name, member := range t.removed.byName {
		member.Set = t.setThatLacks(member.Pod, member.Since)
		t.removed.byName[name] = member
		if member.Set == nil {
			delete(t.removed.byName, name)
		}
	}
}

// setThatLacks returns the StatefulSet that has lost a pod at a time and still wants it, or nil. A set that was installed
// again since then is starting, and keeps its order.
func (t *Tracker) setThatLacks(pod *v1.Pod, lostAt time.Time) *appsv1.StatefulSet {
	set := t.reader.StatefulSet(move.StatefulSetOf(pod))
	if set == nil || set.CreationTimestamp.After(lostAt) || !move.WantsMember(set, pod) {
		return nil
	}
	if t.reader.Pod(types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}) != nil {
		return nil
	}
	return set
}

// takesPodsFrom reports whether this installation holds a node, or has declared it off.
func (t *Tracker) takesPodsFrom(name string) bool {
	node, err := t.nodes.Get(name)
	if err != nil {
		return false
	}

	isHeld := len(t.indexHeldVolumes(node)) > 0
	return isHeld || t.isDeclaredOff(name)
}

// isDeclaredOff reports whether the power fence or confirm-off has tainted a node, which makes Kubernetes delete all its
// pods. Those that no sidecar moves are the concern of ha-sidecar cluster.
func (t *Tracker) isDeclaredOff(name string) bool {
	node, err := t.nodes.Get(name)
	if err != nil || !t.cfg.Drivers.IsCluster() {
		return false
	}
	return nodestate.HasFenceTaint(node) || slices.ContainsFunc(node.Spec.Taints, nodestate.IsConfirmation)
}

// recordRemovedMembers names each missing member in a record, if only its old Node still shows why it is missing. That
// Node forgets it when the machine is back, and the set may need longer.
func (t *Tracker) recordRemovedMembers(ctx context.Context) (err error) {
	for _, set := range t.incompleteSets(troubled) {
		for _, pod := range t.reader.MissingMembers(set) {
			for _, pv := range t.reader.VolumesOf(pod) {
				m, isDue := t.findUnrecordedMove(pv)
				if isDue && t.cfg.MayWrite() {
					m.Pods = []string{move.PodName(pod)}
					err = errors.Join(err, t.writeRecord(ctx, pv, m))
				}
			}
		}
	}
	return err
}

// findUnrecordedMove returns the move that has taken the last pod from a volume, if no record names that pod.
func (t *Tracker) findUnrecordedMove(pv *v1.PersistentVolume) (m status.PastMove, found bool) {
	// While the volume is attached, hacontroller is at work, and has yet to write its record.
	isMoving := t.isOurs(pv) && len(t.attachmentsOf(pv.Name)) > 0
	if isMoving || !t.keepsRecordOf(pv) || len(t.usersOf(pv)) > 0 {
		return m, false
	}

	// A leader that only finishes a move does not know its pods.
	last, isRecorded := move.LastMoveOf(pv)
	if isRecorded && last.Recovered.IsZero() {
		return last, len(last.Pods) == 0
	}

	m = status.PastMove{Ended: t.cfg.Clock.Now().UTC(), Failure: status.DeadNode, Way: status.MachineOff}

	// No move takes a local volume, but the taint deletes its pod.
	if node := t.nodeOfLocalVolume(pv); t.isDeclaredOff(node) {
		state, _ := t.stateOf(node)
		m.From = node
		m.Began = state.Since.UTC()
	}

	// A leader can end between a move and its record. The hold is written before the pod leaves.
	for _, node := range t.nodesHeldFor(pv.Name) {
		h := hold.Of(node, t.cfg.Drivers.Name())
		if since := h.Since(pv.Name); since.After(m.Began) {
			m.From = node.Name
			m.Began = since.UTC()
			m.Failure, m.Way = describeHeldMove(node, h, pv.Name)
		}
	}
	return m, m.Began.After(last.Ended)
}

// describeHeldMove returns the most likely failure and way of a move of which only the hold is left.
func describeHeldMove(node *v1.Node, h hold.Hold, pv string) (status.Failure, status.Way) {
	switch {
	case nodestate.DeclaresOff(node):
		return status.DeadNode, status.MachineOff
	case h.HasFenced(pv):
		return status.DeadNode, status.Fence
	}
	return status.LostPath, status.Eviction
}

// keepsRecordOf reports whether this process completes the record on a PersistentVolume. ha-sidecar cluster also does
// that for a volume that no installation moves.
func (t *Tracker) keepsRecordOf(pv *v1.PersistentVolume) bool {
	if t.cfg.Drivers.IsCluster() {
		return !t.isOfOtherInstallation(pv)
	}
	return t.isOurs(pv)
}

func (t *Tracker) indexHeldVolumes(node *v1.Node) (pvs []string) {
	for _, held := range hold.Of(node, t.cfg.Drivers.Name()).Record.Volumes {
		pvs = append(pvs, held.PV)
	}
	return pvs
}
