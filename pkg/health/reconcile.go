package health

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// drain takes all that the informers delivered. An item that panics is looked at
// again after the next sweep.
func (m *Monitor) drain(ctx context.Context, now time.Time) {
	for _, i := range m.inbox.take() {
		logger := klog.FromContext(ctx).WithValues("kind", i.kind, "object", klog.KRef(i.namespace, i.name))
		if runner.Recover(logger, m.metrics.panics, func() error { m.take(ctx, i, now); return nil }) != nil {
			m.panicked.Insert(i)
		}
	}
}

// take reads one object that has changed.
func (m *Monitor) take(ctx context.Context, i item, now time.Time) {
	switch i.kind {
	case kindPV:
		m.takePV(ctx, i, now)
	case kindClaim:
		m.retryPods(now)
	case kindPod:
		m.takePod(types.NamespacedName{Namespace: i.namespace, Name: i.name}, now)
	case kindVA:
		m.takeVA(ctx, i.name, now)
	case kindCSINode:
		m.takeCSINode(ctx, i.name, now)
	case kindLease:
		m.takeLease(i, now)
	case kindNode:
		m.takeNode(i.name, now)
	}
}

// retryPanicked puts the items back that panicked.
func (m *Monitor) retryPanicked() {
	for i := range m.panicked {
		delete(m.panicked, i)
		m.inbox.put(i)
	}
}

// What the event loop does with each kind of object. The object is looked up in
// the cache; not finding it means that it is gone.

func (m *Monitor) takePV(ctx context.Context, i item, now time.Time) {
	handle := boundHandle(m.cfg.DriverName, m.look.persistentVolume(i.name))
	_, known := m.volumes.handles[i.name]
	if lost := m.volumes.set(i.name, handle); lost != "" {
		m.tracker.forget(lost)
		klog.FromContext(ctx).V(4).Info("Forgot volume", "persistentVolume", i.name, "volumeHandle", lost)
	}
	if handle == "" || known {
		return
	}
	waiting := m.orphaned[i.name]
	delete(m.orphaned, i.name)
	for _, va := range waiting {
		m.takeVA(ctx, va, now)
	}
	m.tracker.claimChanged(volume.Key{Handle: handle})
	m.retryPods(now)
}

// retryPods reads those pods again whose volumes were not known.
func (m *Monitor) retryPods(now time.Time) {
	for name := range m.unresolved {
		m.takePod(name, now)
	}
}

func (m *Monitor) takePod(name types.NamespacedName, now time.Time) {
	delete(m.unresolved, name)
	before, known := m.pods[name]
	pod, _ := m.look.pods.Pods(name.Namespace).Get(name.Name) // nil if deleted
	m.endMounts(name, pod, now)
	if known && (pod == nil || pod.UID != before || kube.Finished(pod)) {
		m.tracker.end(podOrigin(before), now)
		delete(m.pods, name)
		delete(m.podNames, before)
	}
	if pod == nil {
		return
	}
	readings, unresolved := podReadings(m.cfg.DriverName, pod, &m.look, now)
	if unresolved {
		m.unresolved.Insert(name)
	}
	m.tracker.tell(podOrigin(pod.UID), readings, now)
	if m.tracker.heard(podOrigin(pod.UID)) {
		m.pods[name], m.podNames[pod.UID] = pod.UID, name
	} else {
		delete(m.pods, name)
		delete(m.podNames, pod.UID)
	}
}

func podOrigin(uid types.UID) origin {
	return origin{source: volume.SourcePodStatus, object: string(uid)}
}

func (m *Monitor) takeVA(ctx context.Context, name string, now time.Time) {
	va, err := m.look.vas.Get(name)
	if err != nil {
		if key, last := m.attachments.remove(name); last {
			m.tracker.detach(key, now)
		}
		for pv := range m.orphaned {
			m.orphaned.remove(pv, name)
		}
		return
	}
	pvName, handle := sourceOf(m.cfg.DriverName, va)
	if pvName != "" {
		if handle = boundHandle(m.cfg.DriverName, m.look.persistentVolume(pvName)); handle == "" {
			// A known attachment stays in m.attachments: losing its PersistentVolume does not detach it.
			m.orphaned.add(pvName, name)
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
	before := m.attachments.byName[name]
	m.attachments.put(name, at)
	m.tracker.attach(at.key)
	if before.attached != at.attached {
		m.takeCSINode(ctx, at.key.Node, now)
		m.takeNode(at.key.Node, now)
	}
}

func (m *Monitor) takeCSINode(ctx context.Context, node string, now time.Time) {
	o := origin{source: volume.SourceCSINodeStatus, object: node}
	csiNode, err := m.look.csiNodes.Get(node)
	if err != nil {
		m.tracker.tell(o, nil, now)
		m.tracker.tell(monitorOrigin(node), nil, now)
		m.reports.forget(node)
		return
	}
	m.takeReport(ctx, csiNode, now)
	readings := csiNodeReadings(m.cfg.DriverName, csiNode, m.onNode(node), now)
	readings = slices.DeleteFunc(readings, func(r volume.Reading) bool {
		// Healthy ones matter where something was wrong.
		return r.Healthy() && !m.tracker.knows(r.Key)
	})
	// What is suspected is not attached any more: nothing new can be wrong with
	// it, but the node's word that all is well counts.
	var suspected []onNode
	for _, handle := range m.tracker.suspected(node, volume.SourceCSINodeStatus) {
		for _, pv := range m.volumes.of(handle) {
			suspected = append(suspected, describe(handle, m.look.persistentVolume(pv)))
		}
	}
	for _, r := range csiNodeReadings(m.cfg.DriverName, csiNode, suspected, now) {
		if r.Healthy() {
			readings = append(readings, r)
		}
	}
	m.tracker.tell(o, readings, now)
}

// onNode lists the driver's volumes attached to the node.
func (m *Monitor) onNode(node string) []onNode {
	var list []onNode
	for _, at := range m.attachments.on(node) {
		list = append(list, describe(at.key.Handle, m.look.persistentVolume(at.pv)))
	}
	return list
}

func describe(handle volume.Handle, pv *v1.PersistentVolume) onNode {
	on := onNode{handle: handle, volumeMode: v1.PersistentVolumeFilesystem}
	if pv == nil {
		return on
	}
	on.accessModes = pv.Spec.AccessModes
	if pv.Spec.VolumeMode != nil {
		on.volumeMode = *pv.Spec.VolumeMode
	}
	return on
}

func (m *Monitor) takeLease(i item, now time.Time) {
	lease, err := m.look.leases.Leases(i.namespace).Get(i.name)
	if err != nil {
		m.leases.forget(i.name)
		return
	}
	if lease.Spec.RenewTime == nil {
		return
	}
	renewed := m.leases.observe(i.name, lease.Spec.RenewTime.Time, now)
	if d := lease.Spec.LeaseDurationSeconds; d != nil {
		seen := m.leases.nodes[i.name]
		seen.grace = time.Duration(*d) * time.Second * 11 / 20
		m.leases.nodes[i.name] = seen
	}
	if renewed {
		m.tracker.nodeSeen(i.name, now)
		if _, failed := m.failed.Load(i.name); failed || m.tracker.heard(origin{source: volume.SourceNode, object: i.name}) {
			m.takeNode(i.name, now)
		}
	}
}
