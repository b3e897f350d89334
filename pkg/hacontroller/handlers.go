package hacontroller

import (
	"cmp"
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
	watched := []cache.SharedIndexInformer{hac.caches.pods, hac.caches.vas}
	synced = append(synced, hac.caches.claims.HasSyncedChecker())
	if hac.caches.nodes != nil {
		watched = append(watched, hac.caches.nodes)
		synced = append(synced, hac.caches.pvs.HasSyncedChecker())
	}
	for _, informer := range watched {
		reg, err := informer.AddEventHandler(kube.OnChange(hac.onChange))
		if err != nil {
			return nil, unsubscribe, fmt.Errorf("watching: %w", err)
		}
		undo = append(undo, func() { _ = informer.RemoveEventHandler(reg) })
		synced = append(synced, reg.HasSyncedChecker())
	}
	return synced, unsubscribe, nil
}

// onChange queues the node that a change concerns, and forgets deleted objects.
func (hac *HAController) onChange(before, after object) {
	if after == nil {
		hac.refused.Forget(before.GetUID())
	}
	switch obj := cmp.Or(after, before).(type) {
	case *v1.Pod:
		hac.wakeIfActive(obj.Spec.NodeName)
	case *storagev1.VolumeAttachment:
		if hac.targeter != nil && obj.Spec.Attacher == hac.driver && volume.Fenced(obj) {
			hac.queue.Add(obj.Spec.NodeName) // this also resumes the operations of an earlier leader
		} else {
			hac.wakeIfActive(obj.Spec.NodeName)
		}
	case *v1.Node:
		old, _ := before.(*v1.Node)
		if after == nil {
			hac.keepHold(obj)
			hac.returned.forget(obj.Name)
			old = nil
		}
		hac.wakeNode(old, obj)
	}
}

// wakeNode looks after nodes that are held, or that a person gave a word about:
// at once where the node's readiness changed, on which the way of a move depends.
// A hold that has come on or grown, mostly by this controller, is no hurry.
func (hac *HAController) wakeNode(before, node *v1.Node) {
	key := volume.HoldKey(hac.driver)
	switch {
	case !hac.matters(node):
		hac.wakeIfActive(node.Name)
	case before == nil || kube.NodeReady(before) != kube.NodeReady(node):
		hac.queue.Add(node.Name)
	case before.Annotations[key] != node.Annotations[key] && slices.ContainsFunc(node.Spec.Taints, isHold(key)):
		hac.queue.AddAfter(node.Name, changesTogether)
	default:
		hac.queue.AddAfter(node.Name, hac.wakePause(node.Name))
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
	if hac.evicting.Load() == 0 || slices.ContainsFunc(hac.attachments(node), volume.Fenced) {
		return 0
	}
	return changesTogether
}
