package hacontroller

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// debounce is how long changes are collected while pods are being evicted.
const debounce = 250 * time.Millisecond

// subscribe adds the event handlers. unsubscribe removes them.
func (hac *HAController) subscribe() (synced []cache.DoneChecker, unsubscribe func(), err error) {
	handler := kube.OnChange(hac.onChange)
	watched := kube.Handlers{hac.caches.pods: handler, hac.caches.vas: handler}
	synced = append(synced, hac.caches.claims.HasSyncedChecker())
	if hac.caches.nodes != nil {
		watched[hac.caches.nodes] = handler
		synced = append(synced, hac.caches.pvs.HasSyncedChecker())
	}

	delivered, unsubscribe, err := watched.Add()
	if err != nil {
		return nil, nil, fmt.Errorf("watching: %w", err)
	}
	return append(synced, delivered...), unsubscribe, nil
}

// onChange queues the node that a change concerns, and forgets deleted objects.
func (hac *HAController) onChange(before, after object) {
	if after == nil {
		hac.refused.Forget(before.GetUID())
	}

	switch obj := cmp.Or(after, before).(type) {
	case *v1.Pod:
		hac.enqueueIfActive(obj.Spec.NodeName)
	case *storagev1.VolumeAttachment:
		recorded := volume.Fenced(obj) && hac.handles(obj)
		if hac.targeter != nil && recorded {
			hac.queue.Add(obj.Spec.NodeName) // this also resumes the operations of an earlier leader
		} else {
			hac.enqueueIfActive(obj.Spec.NodeName)
		}
	case *v1.Node:
		old, _ := before.(*v1.Node)
		current, _ := after.(*v1.Node)
		hac.taints.onChange(obj.Name, old, current, hac.clock.Now())
		if after == nil {
			old = nil
		}

		// A Node that is deleted loses its hold, but its machine keeps the old mounts. The store remembers the last held
		// version, so that the hold is restored if the kubelet registers again without a reboot.
		hac.holds.Observe(obj)
		hac.enqueueNode(old, obj)
	}
}

// enqueueNode queues a changed Node. A change of readiness is urgent, because it decides between
// eviction and fence. A new or extended hold is usually this controller's own write, and is debounced.
func (hac *HAController) enqueueNode(before, node *v1.Node) {
	driver := hac.drivers.Name()
	switch {
	case !hac.needsReconcile(node):
		hac.enqueueIfActive(node.Name)
	case before == nil, readinessChanged(before, node):
		hac.queue.Add(node.Name)
	case hold.RecordChanged(before, node, driver) && hold.IsTainted(node, driver):
		hac.queue.AddAfter(node.Name, debounce)
	default:
		hac.queue.AddAfter(node.Name, hac.enqueueDelay(node.Name))
	}
}

func readinessChanged(before, after *v1.Node) bool {
	was := nodestate.Reported(before)
	is := nodestate.Reported(after)
	return was.Ready() != is.Ready() || was.Responds() != is.Responds()
}

// needsReconcile reports whether the node has a hold (or had one when it was deleted), the
// out-of-service taint of an older version, or the unfence annotation.
func (hac *HAController) needsReconcile(node *v1.Node) bool {
	wasHeld := hac.holds.LostHoldOf(node) != nil
	return wasHeld || hold.Exists(node, hac.drivers.Name()) || hasLegacyTaint(node) || hold.HasUnfence(node)
}

// enqueueIfActive queues a node that has unfinished work.
func (hac *HAController) enqueueIfActive(node string) {
	hac.mu.Lock()
	active := false
	for _, r := range hac.standalone {
		active = active || r.node == node
	}
	for _, p := range hac.progress {
		active = active || p.node == node
	}
	hac.mu.Unlock()

	if active {
		hac.queue.AddAfter(node, hac.enqueueDelay(node))
	}
}

// enqueueDelay debounces changes while evictions are in flight: no step is due then, and each
// reconcile lists the node's pods while the API server is busy. A node with a fence record is not
// delayed, because its next step is up to this controller.
func (hac *HAController) enqueueDelay(node string) time.Duration {
	if hac.evicting.Load() == 0 || slices.ContainsFunc(hac.attachments(node), volume.Fenced) {
		return 0
	}
	return debounce
}
