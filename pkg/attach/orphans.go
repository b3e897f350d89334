package attach

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// observationsNeeded is how many consecutive lists confirm an orphan. A single list may race with a detach.
const observationsNeeded = 2

// orphan is a publication without a VolumeAttachment. Both its PersistentVolume and its node must be in
// this cluster, because one storage system may serve several clusters.
type orphan struct {
	key    volume.Key
	nodeID string
}

// orphanTracker counts in how many consecutive lists each orphan has appeared.
type orphanTracker struct {
	mu   sync.Mutex
	seen map[orphan]int
}

// update records the orphans of one list. It returns all confirmed orphans, and the newly confirmed.
func (o *orphanTracker) update(now map[orphan]struct{}) (confirmed, fresh []orphan) {
	o.mu.Lock()
	defer o.mu.Unlock()

	seen := map[orphan]int{}
	for x := range now {
		seen[x] = o.seen[x] + 1
		if seen[x] >= observationsNeeded {
			confirmed = append(confirmed, x)
		}
		if seen[x] == observationsNeeded {
			fresh = append(fresh, x)
		}
	}

	o.seen = seen
	return confirmed, fresh
}

// count returns the number of confirmed orphans.
func (o *orphanTracker) count() (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, times := range o.seen {
		if times >= observationsNeeded {
			n++
		}
	}
	return n
}

// reconcileOrphans reports orphans. With DetachOrphans it also detaches them.
func (c *Controller) reconcileOrphans(ctx context.Context, published map[volume.Handle][]string) {
	pvs := c.pvsByHandle()
	nodes := c.nodesByID()

	now := map[orphan]struct{}{}
	known := c.ledger.listedNodes(c.listedAs)
	for handle, nodeIDs := range published {
		for _, id := range nodeIDs {
			node, ours := nodes[id]
			key := volume.Key{Handle: handle, Node: node}

			// The storage system may serve other clusters, whose attachments must be left alone.
			inThisCluster := ours && pvs[handle] != nil
			// The driver may list a migrated volume under another handle than the ledger has.
			if inThisCluster && !known[handle][id] && !c.ledger.accountsFor(key, id) {
				now[orphan{key, id}] = struct{}{}
			}
		}
	}

	confirmed, fresh := c.orphans.update(now)
	for _, o := range fresh {
		c.reportOrphan(ctx, o, pvs[o.key.Handle])
	}

	if !c.cfg.DetachOrphans || len(confirmed) == 0 {
		return
	}
	if err := c.detachOrphans(ctx, confirmed, pvs); err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Cannot detach volumes published without a VolumeAttachment")
	}
}

// detachOrphans adds the orphans to the ledger and queues them, so that workers unpublish them. It first lists the
// VolumeAttachments from the API server, because the informer may lack a new one.
func (c *Controller) detachOrphans(ctx context.Context, confirmed []orphan, pvs map[volume.Handle]*v1.PersistentVolume) error {
	listCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	list, err := c.cfg.Client.StorageV1().VolumeAttachments().List(listCtx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing VolumeAttachments: %w", err)
	}

	requested := map[volume.Key]bool{}
	for i := range list.Items {
		for _, key := range c.possibleKeys(&list.Items[i], pvs) {
			requested[key] = true
		}
	}

	for _, o := range confirmed {
		// If a VolumeAttachment may refer to the volume, a pod may be using it.
		if requested[o.key] || c.checkLeader() != nil {
			klog.FromContext(ctx).V(4).Info("Not detaching an orphan, because a VolumeAttachment may refer to it or the lease is lost", "volume", o.key.Handle, "node", o.key.Node)
			continue
		}

		added := c.ledger.addOrphan(o, pvs[o.key.Handle])
		if added {
			c.enqueue(item{key: o.key}, withoutBackoff)
		}
	}
	return nil
}

// possibleKeys lists the keys that a VolumeAttachment may refer to, by annotation or by source.
func (c *Controller) possibleKeys(va *storagev1.VolumeAttachment, pvs map[volume.Handle]*v1.PersistentVolume) (keys []volume.Key) {
	if va.Spec.Attacher != c.cfg.DriverName {
		return nil
	}

	handles := []volume.Handle{volume.Handle(va.Annotations[AnnotationHandle])}
	if res, err := c.resolve(va); err == nil {
		handles = append(handles, res.key.Handle)
	} else {
		// It could refer to any volume, so it protects all volumes on its node.
		handles = slices.AppendSeq(handles, maps.Keys(pvs))
	}

	for _, h := range handles {
		keys = append(keys, volume.Key{Handle: h, Node: va.Spec.NodeName})
	}
	return keys
}

// pvsByHandle returns the driver's PersistentVolumes.
func (c *Controller) pvsByHandle() map[volume.Handle]*v1.PersistentVolume {
	list, _ := c.pvs.List(labels.Everything()) // listing a cache cannot fail
	pvs := map[volume.Handle]*v1.PersistentVolume{}
	for _, pv := range list {
		csiPV, err := csirequest.Translate(pv)
		if err == nil && c.validatePV(csiPV) == nil {
			pvs[volume.Handle(csiPV.Spec.CSI.VolumeHandle)] = csiPV
		}
	}
	return pvs
}

// nodesByID maps node IDs to node names.
func (c *Controller) nodesByID() map[string]string {
	list, _ := c.csiNodes.List(labels.Everything()) // listing a cache cannot fail
	names := map[string]string{}
	for _, n := range list {
		if id := c.nodeIDIn(n); id != "" {
			names[id] = n.Name
		}
	}
	return names
}

// listedNodes returns the node IDs that the ledger has for each volume. Volumes are named by the handle that the
// driver lists, which differs from ours for migrated volumes.
func (l *ledger) listedNodes(listedAs func(h volume.Handle, nodeID string) volume.Handle) map[volume.Handle]map[string]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	nodes := map[volume.Handle]map[string]bool{}
	for h, v := range l.volumes {
		for _, e := range v.keys {
			listed := listedAs(h, e.nodeID)
			if nodes[listed] == nil {
				nodes[listed] = map[string]bool{}
			}
			nodes[listed][e.nodeID] = true
		}
	}
	return nodes
}

// accountsFor reports whether the ledger has the volume on the node, by name or by ID.
func (l *ledger) accountsFor(k volume.Key, nodeID string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accountsForLocked(k, nodeID)
}

func (l *ledger) accountsForLocked(k volume.Key, nodeID string) bool {
	v, ok := l.volumes[k.Handle]
	if !ok {
		return false
	}
	if _, busy := v.locks[k.Node]; busy {
		return true
	}
	for _, e := range v.keys {
		if e.node == k.Node || e.nodeID == nodeID {
			return true
		}
	}
	return false
}

// addOrphan adds an orphan as a key that no VolumeAttachment wants. It returns false if the ledger has the volume on
// that node by now.
func (l *ledger) addOrphan(o orphan, pv *v1.PersistentVolume) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.accountsForLocked(o.key, o.nodeID) {
		return false
	}

	e := l.entry(o.key)
	e.setState(Uncertain)
	e.orphan = true

	// The volume may have been fenced on this node. Forget that the node had no hold, so that the next publish there reads
	// the Node from the API server, and does not trust an informer that may be behind.
	delete(l.unheld, o.key.Node)
	e.nodeID = o.nodeID
	e.source = pv.Name
	e.exclusive = volume.Exclusive(pv)
	e.history.callEnded(Uncertain, l.now())
	return true
}
