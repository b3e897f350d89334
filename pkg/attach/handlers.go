package attach

import (
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func (c *Controller) onAttachmentChange(before, after *storagev1.VolumeAttachment) {
	if after != nil {
		c.onAttachment(after)
	}

	if before == nil {
		return
	}
	// After a relist, a VolumeAttachment that was deleted and recreated arrives as an update.
	if after == nil || after.UID != before.UID {
		c.onAttachmentGone(before)
	}
}

// onAttachment records and queues a VolumeAttachment from the informer or a live list.
func (c *Controller) onAttachment(va *storagev1.VolumeAttachment) {
	if va.Spec.Attacher != c.cfg.DriverName {
		return
	}

	res := resolution{}
	if !c.cfg.Trivial {
		// The worker reports the error.
		res, _ = c.resolve(va)
	}
	fresh, foreign := c.ledger.observe(va, res)

	// Our finalizer has appeared without a write of ours. An attacher that runs without leader election could publish
	// a volume that we are unpublishing.
	if foreign {
		c.suspect(va)
	}

	_, key, resolved, ok := c.ledger.lookup(va.UID)
	if !ok {
		return // the VolumeAttachment is gone, and onAttachmentGone queues what is left to do
	}

	switch {
	case resolved:
		c.enqueue(item{key: key}, fresh)
	case fresh || c.cfg.Trivial:
		c.enqueue(item{uid: va.UID}, fresh)
	}
}

// onAttachmentGone forgets a VolumeAttachment. If our finalizer was removed externally, the volume is
// still published, so its key is queued.
func (c *Controller) onAttachmentGone(va *storagev1.VolumeAttachment) {
	if va.Spec.Attacher != c.cfg.DriverName {
		return
	}

	if volume.Fenced(va) {
		if res, err := c.resolve(va); err == nil {
			c.expectMove(res.key.Handle) // before the ledger forgets the fence record
		}
	}

	key, resolved := c.ledger.forget(va.UID)
	c.queues.forget(item{uid: va.UID})
	c.manualDetaches.forget(va.UID)
	if resolved {
		c.enqueue(item{key: key}, withoutBackoff)
		if !c.Holds(key.Handle) {
			c.cfg.Released(key.Handle)
		}
	}

	if pv, err := c.pvs.Get(pvName(va)); err == nil && c.pvFinalizerObsolete(pv) {
		c.enqueue(item{pv: pv.Name}, withoutBackoff)
	}
}

// onPVChange queues the removal of our finalizer, and the VolumeAttachments that were waiting for
// the PersistentVolume.
func (c *Controller) onPVChange(before, pv *v1.PersistentVolume) {
	if pv == nil {
		return
	}

	if c.pvFinalizerObsolete(pv) {
		c.enqueue(item{pv: pv.Name}, keepBackoff)
	}

	for _, uid := range c.ledger.usersOf(pv.Name) {
		switch _, key, resolved, ok := c.ledger.lookup(uid); {
		case ok && !resolved && !c.cfg.Trivial:
			c.enqueue(item{uid: uid}, withoutBackoff)
		case resolved && before == nil:
			c.enqueue(item{key: key}, withoutBackoff)
		}
	}
}

// onNodeChange queues the keys that were waiting for the Node's hold or for an unmount. It also queues them when the
// Node stops being Ready, because their detach then no longer waits for a snapshot or a clone.
func (c *Controller) onNodeChange(before, after *v1.Node) {
	if before == nil {
		c.enqueueNode(after.Name) // a reboot may have ended the hold of its predecessor
		return
	}

	if after == nil {
		c.ledger.nodeGone(before.Name)
		c.enqueueNode(before.Name)
	} else {
		failed := c.cfg.Order != nil && nodestate.Reported(before).Ready() && !nodestate.Reported(after).Ready()
		if hold.RecordChanged(before, after, c.cfg.DriverName) || failed {
			c.enqueueNode(before.Name)
		}
	}

	for _, k := range c.manualDetaches.delayedOn(before.Name) {
		if after == nil || !c.uses(after, k.Handle) {
			c.enqueue(item{key: k}, keepBackoff)
		}
	}
}

// onCSINodeChange queues the keys that were waiting for a node ID.
func (c *Controller) onCSINodeChange(before, after *storagev1.CSINode) {
	if after != nil && c.nodeIDIn(before) != c.nodeIDIn(after) {
		c.enqueueNode(after.Name)
	}
}

// enqueueNode queues the node's pending keys and resets their backoff.
func (c *Controller) enqueueNode(node string) {
	for _, k := range c.ledger.pendingOn(node) {
		c.enqueue(item{key: k}, withoutBackoff)
	}
}
