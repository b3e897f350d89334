package health

import (
	"cmp"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// addEventHandlers connects the informers to the queue until remove is called. delivered reports when
// the initial objects are queued.
func (m *Monitor) addEventHandlers() (delivered []cache.DoneChecker, remove func(), err error) {
	handlers := kube.Handlers{}
	for k, informer := range m.informers() {
		handlers[informer] = m.handlers(k)
	}
	return handlers.Add()
}

func (m *Monitor) handlers(k kind) cache.ResourceEventHandler {
	if k == kindLease {
		return kube.OnChange(m.onLeaseChange)
	}

	changes := kube.OnChange(func(before, after metav1.Object) {
		obj := cmp.Or(after, before)
		// A deleted pod may have observations even if its last state has no health status.
		podDeleted := k == kindPod && after == nil
		relevant := m.relevant(before) || m.relevant(after)
		changed := relevant && !unchanged(before, after)
		if podDeleted || changed {
			m.queue.add(item{kind: k, namespace: obj.GetNamespace(), name: obj.GetName()})
		}

		switch obj := obj.(type) {
		case *v1.Node:
			m.noticeFence(before, obj)
			if was, ok := before.(*v1.Node); ok && was.Status.NodeInfo.BootID != obj.Status.NodeInfo.BootID {
				m.queue.add(item{kind: kindBoot, name: obj.Name})
			}

			// A Node that is deleted while it is Ready has not failed: its kubelet still runs, and unmounts the volumes.
			if after == nil && !nodestate.Reported(obj).Ready() {
				m.queue.add(item{kind: kindLostNode, name: obj.Name})
			}
		case *v1.Pod:
			// Whether a lost backend or a dead node matters for a volume depends on the node's pods.
			if m.reportsStorageHealth(obj.Spec.NodeName) {
				m.queue.add(item{kind: kindCSINode, name: obj.Spec.NodeName})
			}
			if m.mayBeDown(obj.Spec.NodeName) {
				m.queue.add(item{kind: kindNode, name: obj.Spec.NodeName})
			}
		}
	})

	onAdd := func(obj any, atStart bool) {
		changes.OnAdd(obj, atStart)
		// A machine whose Node was deleted shows its next boot only by registering again.
		if node, ok := obj.(*v1.Node); ok && !atStart {
			m.queue.add(item{kind: kindBoot, name: node.Name})
		}
	}
	return cache.ResourceEventHandlerDetailedFuncs{AddFunc: onAdd, UpdateFunc: changes.OnUpdate, DeleteFunc: changes.OnDelete}
}

// relevant filters events: most pods have no health status, and most volumes may belong to other
// drivers.
func (m *Monitor) relevant(obj any) bool {
	switch o := obj.(type) {
	case *v1.PersistentVolume:
		return handleOf(m.cfg.Drivers, o) != ""
	case *v1.PersistentVolumeClaim:
		return o.Spec.VolumeName != ""
	case *v1.Pod:
		mayFailToMount := o.Spec.NodeName != "" && move.WaitsForMounts(o)
		return mayFailToMount || volumehealth.IsReported(o)
	case *storagev1.VolumeAttachment:
		return m.cfg.Drivers.Has(o.Spec.Attacher)
	case *v1.Node, *storagev1.CSINode:
		return true
	default:
		return false
	}
}

// unchanged reports whether an update is a resync, or a Node update that does not affect its health.
func unchanged(before, after metav1.Object) bool {
	if before == nil || after == nil {
		return false
	}

	if was, ok := before.(*v1.Node); ok {
		is, _ := after.(*v1.Node)
		a := nodestate.Reported(was)
		b := nodestate.Reported(is)
		return a.Unknown() == b.Unknown() && a.OffTaint == b.OffTaint
	}

	return before.GetResourceVersion() != "" && before.GetResourceVersion() == after.GetResourceVersion()
}

// kind is the resource of a queued item.
type kind string

const (
	kindPV      kind = "pv"
	kindClaim   kind = "pvc"
	kindPod     kind = "pod"
	kindVA      kind = "va"
	kindCSINode kind = "csinode"
	kindLease   kind = "lease"
	kindNode    kind = "node"
	// kindLostNode is a Node that was deleted while it was not Ready.
	kindLostNode kind = "lost-node"
	// kindBoot is a Node with a new boot ID.
	kindBoot kind = "boot"
)

// item names an object that changed.
type item struct {
	kind      kind
	namespace string
	name      string
}

// changeQueue passes deduplicated items from the event handlers to the event loop without blocking.
// Unlike a work queue, it can be used in a select and emptied as one batch.
type changeQueue struct {
	ready chan struct{}

	mu     sync.Mutex
	items  []item
	queued sets.Set[item]
}

func newChangeQueue() *changeQueue {
	return &changeQueue{ready: make(chan struct{}, 1), queued: sets.Set[item]{}}
}

func (q *changeQueue) add(i item) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if _, ok := q.queued[i]; ok {
		return
	}
	q.queued.Insert(i)
	q.items = append(q.items, i)
	runner.Signal(q.ready)
}

// popAll returns the items in order of arrival.
func (q *changeQueue) popAll() []item {
	q.mu.Lock()
	defer q.mu.Unlock()
	items := q.items
	// clear would keep the map at the size of the initial list.
	q.items = nil
	q.queued = sets.Set[item]{}
	return items
}
