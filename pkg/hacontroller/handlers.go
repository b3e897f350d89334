package hacontroller

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// changesTogether is how long changes are collected while pods are being evicted.
const changesTogether = 250 * time.Millisecond

// subscribe makes changes wake the nodes that they concern. The returned
// function undoes it.
func (hac *HAController) subscribe() (synced []cache.DoneChecker, unsubscribe func(), err error) {
	var undo []func()
	unsubscribe = func() {
		for _, f := range undo {
			f()
		}
	}
	add := func(informer cache.SharedIndexInformer, wake func(old, obj any)) error {
		reg, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(obj any) { wake(nil, obj) },
			UpdateFunc: wake,
			DeleteFunc: func(obj any) {
				if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
					obj = gone.Obj
				}
				hac.forget(obj)
				wake(nil, obj)
			},
		})
		if err != nil {
			return fmt.Errorf("watching: %w", err)
		}
		undo = append(undo, func() { _ = informer.RemoveEventHandler(reg) })
		synced = append(synced, reg.HasSyncedChecker())
		return nil
	}
	if err := add(hac.caches.pods, hac.wakePod); err != nil {
		return nil, unsubscribe, err
	}
	if err := add(hac.caches.vas, hac.wakeVA); err != nil {
		return nil, unsubscribe, err
	}
	synced = append(synced, hac.caches.claims.HasSyncedChecker())
	if hac.caches.nodes != nil {
		if err := add(hac.caches.nodes, hac.wakeNode); err != nil {
			return nil, unsubscribe, err
		}
		synced = append(synced, hac.caches.pvs.HasSyncedChecker())
	}
	return synced, unsubscribe, nil
}

func (hac *HAController) wakePod(_, obj any) {
	if pod, ok := obj.(*v1.Pod); ok {
		hac.wakeIfActive(pod.Spec.NodeName)
	}
}

// wakeVA resumes an operation whose record is found, whoever wrote it.
func (hac *HAController) wakeVA(_, obj any) {
	va, ok := obj.(*storagev1.VolumeAttachment)
	if !ok {
		return
	}
	if hac.targeter != nil && va.Spec.Attacher == hac.driver && volume.Fenced(va) {
		hac.queue.Add(va.Spec.NodeName)
		return
	}
	hac.wakeIfActive(va.Spec.NodeName)
}

// wakeNode looks after nodes that are held, or that a person gave a word about:
// at once where the node's readiness changed, on which the way of a move depends.
// A hold that has come on or grown, mostly by this controller, is no hurry.
func (hac *HAController) wakeNode(old, obj any) {
	node, ok := obj.(*v1.Node)
	if !ok {
		return
	}
	key := volume.HoldKey(hac.driver)
	before, known := old.(*v1.Node)
	switch {
	case !hac.matters(node):
		hac.wakeIfActive(node.Name)
	case !known || kube.NodeReady(before) != kube.NodeReady(node):
		hac.queue.Add(node.Name)
	case before.Annotations[key] != node.Annotations[key] && slices.ContainsFunc(node.Spec.Taints, isHold(key)):
		hac.queue.AddAfter(node.Name, changesTogether)
	default:
		hac.queue.AddAfter(node.Name, hac.wakePause(node.Name))
	}
}

// forget drops what is remembered about an object that is gone.
func (hac *HAController) forget(obj any) {
	if o, ok := obj.(object); ok {
		hac.clearRefusal(o)
	}
	if node, ok := obj.(*v1.Node); ok {
		hac.keepHold(node)
		hac.returned.forget(node.Name)
	}
}

// matters reports whether the node is held, or was when it was deleted, has our taint
// out-of-service, or its user has annotated it.
func (hac *HAController) matters(node *v1.Node) bool {
	_, wasHeld := hac.deleted.Load(node.Name)
	return wasHeld || held(node, hac.driver) || ourOutOfService(node) || node.Annotations[volume.AnnotationUnfence] != ""
}

// wakeIfActive queues a node that has unsettled work.
func (hac *HAController) wakeIfActive(node string) {
	hac.mu.Lock()
	active := false
	for _, m := range hac.marks {
		active = active || m.node == node
	}
	for _, p := range hac.progress {
		active = active || p.node == node
	}
	hac.mu.Unlock()
	if active {
		hac.queue.AddAfter(node, hac.wakePause(node))
	}
}

// wakePause is how long a change on node is collected with others before the next
// look. While evictions wait for their answers no other step of theirs is due, and
// each look costs the API server a list of the node's pods, just when it is moving
// many. With a record the next step is this controller's own.
func (hac *HAController) wakePause(node string) time.Duration {
	if hac.evicting.Load() == 0 || slices.ContainsFunc(hac.attachments(vasByNode, node), volume.Fenced) {
		return 0
	}
	return changesTogether
}
