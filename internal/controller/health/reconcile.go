package health

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// syncQueued syncs all queued objects. One that panics is retried within monitorCheckInterval.
func (m *Monitor) syncQueued(ctx context.Context, now time.Time) {
	// A node's report is ignored for a volume that is not known yet, until the report is renewed a minute later.
	items := m.queue.popAll()
	volumes := slices.DeleteFunc(slices.Clone(items), func(i item) bool { return i.kind != kindPV })
	others := slices.DeleteFunc(items, func(i item) bool { return i.kind == kindPV })

	for _, i := range slices.Concat(volumes, others) {
		logger := klog.FromContext(ctx).WithValues("kind", i.kind, "object", klog.KRef(i.namespace, i.name))
		err := runner.Recover(logger, m.metrics.panics, func() error {
			m.syncObject(ctx, i, now)
			return nil
		})
		if err != nil {
			m.panicked.Insert(i)
		}
	}
}

// syncObject updates the tracker from the cached object. An object that is not in the cache was
// deleted.
func (m *Monitor) syncObject(ctx context.Context, i item, now time.Time) {
	switch i.kind {
	case kindPV:
		m.syncPV(ctx, i, now)
	case kindClaim:
		m.retryPods(now)
	case kindPod:
		m.syncPod(types.NamespacedName{Namespace: i.namespace, Name: i.name}, now)
	case kindVA:
		m.syncAttachment(ctx, i.name, now)
	case kindCSINode:
		m.syncCSINode(ctx, i.name, now)
	case kindLease:
		m.syncLease(i.name, now)
	case kindNode:
		m.syncNode(i.name, now)
	case kindLostNode:
		m.syncLostNode(i.name, now)
	case kindBoot:
		m.tracker.rebooted(i.name, now)
		m.outdateReport(i.name)
	}
}

func (m *Monitor) retryPanicked() {
	for i := range m.panicked {
		delete(m.panicked, i)
		m.queue.add(i)
	}
}

func (m *Monitor) syncPV(ctx context.Context, i item, now time.Time) {
	handle := boundHandle(m.cfg.Drivers, m.listers.persistentVolume(i.name))
	_, known := m.volumes.handles[i.name]
	if lost := m.volumes.set(i.name, handle); lost != "" {
		m.tracker.forget(lost)
		klog.FromContext(ctx).V(4).Info("Forgot volume", "persistentVolume", i.name, "volumeHandle", lost)
	}

	if handle == "" && m.writer != nil {
		m.writer.forget(i.name)
	}
	if handle == "" || known {
		return
	}

	waiting := m.awaitingPV[i.name]
	delete(m.awaitingPV, i.name)
	for _, va := range waiting {
		m.syncAttachment(ctx, va, now)
	}

	// Most claims have no status and need none. Queueing all of them would leave large maps behind.
	claim := m.listers.claimOf(i.name)
	key := volume.Key{Handle: handle}
	mayHaveStatus := claim == nil || claim.Status.HealthStatus != nil
	if mayHaveStatus || m.tracker.knows(key) {
		m.tracker.claimChanged(key)
	}
	m.retryPods(now)
}

// retryPods syncs the pods whose volumes could not be resolved.
func (m *Monitor) retryPods(now time.Time) {
	for name := range m.unresolved {
		m.syncPod(name, now)
	}
}

func (m *Monitor) syncPod(name types.NamespacedName, now time.Time) {
	delete(m.unresolved, name)
	before, known := m.pods[name]
	pod, _ := m.listers.pods.Pods(name.Namespace).Get(name.Name) // nil if deleted
	m.endMounts(name, pod, now)

	if known && hasEnded(before, pod) {
		m.tracker.objectGone(podOrigin(before), now)
		delete(m.pods, name)
		delete(m.podNames, before)
	}
	if pod == nil {
		return
	}

	readings, unresolved := podReadings(m.cfg.Drivers, pod, &m.listers, now)
	if unresolved {
		m.unresolved.Insert(name)
	}

	// A kubelet probes a volume before it has mounted it, and a driver may find no fault in a path that does not exist
	// yet. Counted as a recovery, that would end the suspicion that the previous pod has left on this node.
	if !volumesMounted(pod) {
		readings = slices.DeleteFunc(readings, func(r volume.Reading) bool {
			return len(r.Conditions) == 0 && !m.tracker.hasObservation(podOrigin(pod.UID), r.Key)
		})
	}

	m.tracker.observeObject(podOrigin(pod.UID), readings, now)
	if move.IsReady(pod) && pod.DeletionTimestamp == nil {
		m.tracker.podIsReadySince(podOrigin(pod.UID), move.ReadyChangedAt(pod), now)
	}

	if m.tracker.hasObservations(podOrigin(pod.UID)) {
		m.pods[name] = pod.UID
		m.podNames[pod.UID] = name
	} else {
		delete(m.pods, name)
		delete(m.podNames, pod.UID)
	}
}

// hasEnded reports whether a pod was deleted, was recreated or has finished. current has its name now, or is nil.
func hasEnded(uid types.UID, current *v1.Pod) bool {
	return current == nil || current.UID != uid || kube.Finished(current)
}

func podOrigin(uid types.UID) origin {
	return origin{source: volume.SourcePodStatus, object: string(uid)}
}

func (m *Monitor) syncAttachment(ctx context.Context, name string, now time.Time) {
	va, err := m.listers.vas.Get(name)
	if err != nil {
		if key, last := m.attachments.remove(name); last {
			m.tracker.detach(key, now)
		}
		for pv := range m.awaitingPV {
			m.awaitingPV.remove(pv, name)
		}
		return
	}

	pvName, handle := sourceOf(m.cfg.Drivers, va)
	if pvName != "" {
		handle = boundHandle(m.cfg.Drivers, m.listers.persistentVolume(pvName))
		if handle == "" {
			// A known attachment stays in m.attachments: losing its PersistentVolume does not detach it.
			m.awaitingPV.add(pvName, name)
			return
		}
	}
	if handle == "" {
		return
	}

	at := attachment{
		key:      volume.Key{Handle: handle, Node: va.Spec.NodeName},
		pv:       pvName,
		attached: va.Status.Attached,
	}
	before, known := m.attachments.byName[name]
	m.attachments.put(name, at)
	m.tracker.attach(at.key)

	if before.attached != at.attached {
		m.syncCSINode(ctx, at.key.Node, now)
	}
	if !known {
		m.queue.add(item{kind: kindNode, name: at.key.Node})
	}
}

func (m *Monitor) syncCSINode(ctx context.Context, node string, now time.Time) {
	o := origin{source: volume.SourceCSINodeStatus, object: node}
	csiNode, err := m.listers.csiNodes.Get(node)
	if err != nil {
		m.tracker.observeObject(o, nil, now)
		m.tracker.observeObject(monitorOrigin(node), nil, now)
		m.reports.forget(node)
		return
	}
	m.syncNodeReport(ctx, csiNode, now)

	readings := csiNodeReadings(m.cfg.Drivers, csiNode, m.attachedVolumes(node), now)
	readings = slices.DeleteFunc(readings, func(r volume.Reading) bool {
		// A healthy reading matters only after a failure.
		return r.Healthy() && !m.tracker.knows(r.Key)
	})

	// A suspected volume is no longer attached. It cannot fail here again, but a healthy reading clears the
	// suspicion.
	var suspected []attachedVolume
	for _, handle := range m.tracker.suspected(node, volume.SourceCSINodeStatus) {
		for _, pv := range m.volumes.of(handle) {
			suspected = append(suspected, describeVolume(handle, m.listers.persistentVolume(pv)))
		}
	}
	for _, r := range csiNodeReadings(m.cfg.Drivers, csiNode, suspected, now) {
		if r.Healthy() {
			readings = append(readings, r)
		}
	}

	m.tracker.observeObject(o, readings, now)
}

func (m *Monitor) attachedVolumes(node string) []attachedVolume {
	var list []attachedVolume
	for _, at := range m.attachments.on(node) {
		on := describeVolume(at.key.Handle, m.listers.persistentVolume(at.pv))
		on.mayWork = !m.failsWithItsBackend(at.key)
		list = append(list, on)
	}
	return list
}

func describeVolume(handle volume.Handle, pv *v1.PersistentVolume) attachedVolume {
	on := attachedVolume{handle: handle, volumeMode: v1.PersistentVolumeFilesystem}
	if pv == nil {
		return on
	}
	on.accessModes = pv.Spec.AccessModes
	if pv.Spec.VolumeMode != nil {
		on.volumeMode = *pv.Spec.VolumeMode
	}
	return on
}
