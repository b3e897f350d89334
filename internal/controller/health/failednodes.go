package health

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AnnotationFailedNodes on a PersistentVolume lists the nodes on which the volume has failed or was fenced,
// until it is mounted there again. Unlike memory, it survives a change of leader.
const AnnotationFailedNodes = volume.AnnotationFailedNodes

// isBeingFenced reports whether the storage may be told to refuse a node. The record of a fence comes
// before its taint, and so while the node still has its volumes.
func (m *Monitor) isBeingFenced(node *v1.Node) bool {
	return hold.FenceHasBegun(node, m.cfg.Drivers.Name()) || nodestate.HasOutOfService(node)
}

// noticeFence triggers checkMounts as soon as a node's fence begins, so that it records the node on its volumes. The
// whole fence can take less than Config.Interval, and afterwards nothing shows which volumes the node had.
func (m *Monitor) noticeFence(before metav1.Object, node *v1.Node) {
	was, ok := before.(*v1.Node)
	begins := ok && !m.isBeingFenced(was) && m.isBeingFenced(node)
	if begins {
		m.triggerMountCheck()
	}
}

// isCutOff reports whether a fence of any driver blocks the node's addresses. Drivers may share a blocklist.
func (m *Monitor) isCutOff(name string) bool {
	node, err := m.listers.nodes.Get(name)
	if err != nil {
		return false
	}

	for key := range node.Annotations {
		if strings.HasPrefix(key, hold.CutOffKey("")) {
			return true
		}
	}
	return false
}

func (m *Monitor) triggerMountCheck() {
	runner.Signal(m.fenceBegan)
}

// fencedNodes returns the nodes that are being fenced, by the volumes that they still have.
func (m *Monitor) fencedNodes() map[volume.Handle][]string {
	byVolume := map[volume.Handle][]string{}
	fenced := sets.New[string]()
	add := func(pv *v1.PersistentVolume, node string) {
		handle := handleOf(m.cfg.Drivers, pv)
		byVolume[handle] = append(byVolume[handle], node)
	}

	nodes, _ := m.listers.nodes.List(labels.Everything()) // listers do not fail
	for _, node := range nodes {
		if m.isBeingFenced(node) {
			fenced.Insert(node.Name)
			for _, pv := range m.volumesOfPods(node.Name, func(*v1.Pod) bool { return true }) {
				add(pv, node.Name)
			}
		}
	}

	if len(fenced) == 0 {
		return byVolume
	}

	attachments, _ := m.listers.vas.List(labels.Everything())
	for _, va := range attachments {
		if name := va.Spec.Source.PersistentVolumeName; name != nil && fenced.Has(va.Spec.NodeName) {
			if pv, err := m.listers.pvs.Get(*name); err == nil {
				add(pv, va.Spec.NodeName)
			}
		}
	}
	return byVolume
}

// unprovenNodes returns, by volume, the nodes that its storage may still refuse. On such a node a pod waits for the
// volume, a volume of that storage has failed before, and no volume of the same storage is in use now.
func (m *Monitor) unprovenNodes(pvs []*v1.PersistentVolume) map[volume.Handle][]string {
	byVolume := map[volume.Handle][]string{}
	failedOn := map[string][]*v1.PersistentVolume{}
	for _, pv := range pvs {
		for _, node := range volume.ListedNodes(pv, AnnotationFailedNodes) {
			failedOn[node] = append(failedOn[node], pv)
		}
	}

	for node, failed := range failedOn {
		for _, pv := range m.volumesOfPods(node, func(pod *v1.Pod) bool { return !volumesMounted(pod) }) {
			if !slices.ContainsFunc(failed, func(other *v1.PersistentVolume) bool { return mayShareBlock(pv, other) }) {
				continue
			}

			// If the node uses another volume of that storage, the fault is this volume's, and not the node's.
			if handle := handleOf(m.cfg.Drivers, pv); !m.usesStorageOf(pv, node) {
				byVolume[handle] = append(byVolume[handle], node)
			}
		}
	}
	return byVolume
}

// mayShareBlock reports whether a node's fence for one volume can keep it from another. Ceph has two drivers, and one
// blocklist.
func mayShareBlock(a, b *v1.PersistentVolume) bool {
	first, second := kube.CSISource(a), kube.CSISource(b)
	if first == nil || second == nil {
		return false
	}

	cluster := first.VolumeAttributes[volume.ClusterParameter]
	isOneCephCluster := cluster != "" && cluster == second.VolumeAttributes[volume.ClusterParameter]
	return isOneCephCluster || move.StorageOf(a).MayBeOneSystemWith(move.StorageOf(b))
}

// usesStorageOf reports whether a container runs on the node with a volume of the same driver and storage cluster.
// The phase of a pod would not do, because it outlasts a reboot.
func (m *Monitor) usesStorageOf(pv *v1.PersistentVolume, node string) bool {
	runs := func(pod *v1.Pod) bool {
		return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running != nil })
	}
	return slices.ContainsFunc(m.volumesOfPods(node, runs), func(other *v1.PersistentVolume) bool {
		a := kube.CSISource(pv)
		b := kube.CSISource(other)
		return move.StorageOf(pv).MayBeOneSystemWith(move.StorageOf(other)) && a.VolumeAttributes[volume.ClusterParameter] == b.VolumeAttributes[volume.ClusterParameter]
	})
}

// volumesOfPods lists the drivers' volumes of some unfinished pods of a node.
func (m *Monitor) volumesOfPods(node string, selects func(*v1.Pod) bool) (pvs []*v1.PersistentVolume) {
	for _, pod := range m.listers.podsByNode(node) {
		if kube.Finished(pod) || !selects(pod) {
			continue
		}
		for name := range kube.ClaimNames(pod) {
			if pv, _ := volumeOfPod(pod, name, &m.listers); handleOf(m.cfg.Drivers, pv) != "" {
				pvs = append(pvs, pv)
			}
		}
	}
	return pvs
}

// writeNodes replaces an annotation that lists nodes if it differs, with a UID precondition.
func (m *Monitor) writeNodes(ctx context.Context, pv *v1.PersistentVolume, key string, nodes sets.Set[string]) error {
	if slices.Equal(sets.List(nodes), volume.ListedNodes(pv, key)) {
		return nil
	}

	var value *string // null removes the annotation
	if len(nodes) > 0 {
		value = new(strings.Join(sets.List(nodes), ","))
	}
	changes := map[string]any{"metadata": map[string]any{
		"uid": pv.UID, "annotations": map[string]*string{key: value},
	}}

	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err := kube.MergePatch(ctx, m.cfg.Client.CoreV1().PersistentVolumes(), pv.Name, changes)
	gone := apierrors.IsNotFound(err) || apierrors.IsConflict(err)
	if err != nil && !gone {
		return fmt.Errorf("writing annotation %s of PersistentVolume %s: %w", key, pv.Name, err)
	}
	return nil
}
