package health

import (
	"cmp"
	"errors"
	"sync"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// listen has the informers put what changes into the inbox. remove ends that;
// delivered tells when all that the caches held is in the inbox.
func (m *Monitor) listen() (remove func(), delivered []cache.InformerSynced, err error) {
	var undo []func() error
	remove = func() {
		for _, u := range undo {
			// It fails only for a handler of another informer.
			_ = u()
		}
	}
	for k, informer := range m.informers() {
		registration, addErr := informer.AddEventHandler(m.handlers(k))
		if addErr != nil {
			err = errors.Join(err, addErr)
			continue
		}
		undo = append(undo, func() error { return informer.RemoveEventHandler(registration) })
		delivered = append(delivered, registration.HasSynced)
	}
	return remove, delivered, err
}

func (m *Monitor) handlers(k kind) cache.ResourceEventHandler {
	return kube.OnChange(func(before, after metav1.Object) {
		// A deleted pod may have observations even if its last state has no health status.
		podDeleted := k == kindPod && after == nil
		if podDeleted || (m.relevant(before) || m.relevant(after)) && !unchanged(before, after) {
			obj := cmp.Or(after, before)
			m.inbox.put(item{kind: k, namespace: obj.GetNamespace(), name: obj.GetName()})
		}
	})
}

// relevant keeps what does not concern the driver's volumes out of the inbox:
// most pods carry no health status, and most volumes of a big cluster may be
// somebody else's.
func (m *Monitor) relevant(obj any) bool {
	switch o := obj.(type) {
	case *v1.PersistentVolume:
		return handleOf(m.cfg.DriverName, o) != ""
	case *v1.PersistentVolumeClaim:
		return o.Spec.VolumeName != ""
	case *v1.Pod:
		return len(o.Status.VolumeHealth) > 0
	case *storagev1.VolumeAttachment:
		return o.Spec.Attacher == m.cfg.DriverName
	case *v1.Node, *storagev1.CSINode, *coordinationv1.Lease:
		return true
	default:
		return false
	}
}

// unchanged reports whether an update is a resync, which is no news, or of a node that
// responds as before.
func unchanged(before, after metav1.Object) bool {
	if was, ok := before.(*v1.Node); ok {
		is, ok := after.(*v1.Node)
		return ok && stoppedResponding(was) == stoppedResponding(is) && whyDown(was) == whyDown(is)
	}
	return before != nil && after != nil && before.GetResourceVersion() != "" && before.GetResourceVersion() == after.GetResourceVersion()
}

// kind of object that an item of the inbox names.
type kind string

const (
	kindPV      kind = "pv"
	kindClaim   kind = "pvc"
	kindPod     kind = "pod"
	kindVA      kind = "va"
	kindCSINode kind = "csinode"
	kindLease   kind = "lease"
	kindNode    kind = "node"
)

// item names an object that changed; the event loop looks it up.
type item struct {
	kind      kind
	namespace string
	name      string
}

// inbox carries items from the informers' handlers to the event loop. It never
// blocks the handler, and holds an item once however often it is put.
type inbox struct {
	ready chan struct{}

	mu    sync.Mutex
	items []item
	held  sets.Set[item]
}

func newInbox() *inbox {
	return &inbox{ready: make(chan struct{}, 1), held: sets.Set[item]{}}
}

func (b *inbox) put(i item) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held.Has(i) {
		return
	}
	b.held.Insert(i)
	b.items = append(b.items, i)
	select {
	case b.ready <- struct{}{}:
	default:
	}
}

// take empties the inbox, in the order of arrival.
func (b *inbox) take() []item {
	b.mu.Lock()
	defer b.mu.Unlock()
	items := b.items
	// A cleared map would stay as large as it was at the start, with all objects in it.
	b.items, b.held = nil, sets.Set[item]{}
	return items
}
