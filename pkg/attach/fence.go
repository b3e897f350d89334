package attach

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Fence unpublishes the volume of a VolumeAttachment that has a fence record, using the node ID recorded
// at publish. It returns nil only after the driver has acknowledged the call. The volume is then not
// published to that node again until live reads show neither record nor hold, and deleting the
// VolumeAttachment needs no further call.
//
// Fence first waits for the volume's calls in flight and for late publishes, including a previous leader's, because
// they could undo the fence. It also waits for publishes of other volumes to the node. ctx bounds these waits. The
// call itself runs for up to Config.Timeout even if ctx ends. After an error the node may still have the volume, and
// Fence may be retried.
func (c *Controller) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if err := c.fence(ctx, va); err != nil {
		c.metrics.fences.WithLabelValues("error").Inc()
		if errors.Is(err, errNoNodeID) {
			c.event(va, v1.EventTypeWarning, ReasonNodeIDUnknown, text.Truncate("Cannot fence: "+err.Error(), maxMessage))
		}
		return fmt.Errorf("fencing VolumeAttachment %s: %w", va.Name, err)
	}

	c.metrics.fences.WithLabelValues("ok").Inc()
	return nil
}

func (c *Controller) fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	switch {
	case c.cfg.Trivial:
		return errors.New("the driver cannot unpublish: it has no PUBLISH_UNPUBLISH_VOLUME")
	case va.Spec.Attacher != c.cfg.DriverName:
		return fmt.Errorf("it belongs to %s, not to %s", va.Spec.Attacher, c.cfg.DriverName)
	}

	if err := c.awaitRebuilt(ctx); err != nil {
		return err
	}
	res, err := c.resolve(va)
	if err != nil {
		return err
	}

	end, _ := c.cfg.Order.Begin(order.Call{Kind: order.Fence, Volumes: []volume.Handle{res.key.Handle}}) // a fence is never refused
	defer end()

	c.ledger.observeWrite(va)
	f := c.facts(res.key)
	f.exclusive = res.exclusive
	lock, err := c.ledger.lockForFence(ctx, res.key, f, c.cfg.Clock.Now, c.cfg.Clock.After)
	if err != nil {
		return err
	}
	// Nothing else queues a key without a VolumeAttachment, so it would never expire.
	defer c.enqueue(item{key: res.key}, keepBackoff)
	defer lock.release()

	// The driver has already acknowledged a fence of this volume on this node.
	if lock.before == Fenced {
		return nil
	}

	if err := c.awaitOtherPublishes(ctx, res.key.Node); err != nil {
		return err
	}
	return c.fenceLocked(ctx, lock, va)
}

// publishPollInterval is how often a fence checks whether the publishes to its node have ended.
const publishPollInterval = 100 * time.Millisecond

// awaitOtherPublishes returns once no other volume can arrive on the node. Such a volume could get the LUN that the
// fence frees, and the old mount of the fenced volume would write into it.
func (c *Controller) awaitOtherPublishes(ctx context.Context, node string) error {
	for polls := 0; ; polls++ {
		idle := c.ledger.closeNode(node)
		if idle {
			return nil
		}

		if polls == 0 {
			klog.FromContext(ctx).V(4).Info("Not fencing yet, because a publish of another volume to the node may still take effect", "node", node)
		}
		if !runner.Sleep(ctx, c.cfg.Clock, publishPollInterval) {
			return fmt.Errorf("waiting for publishes of other volumes to node %s: %w", node, context.Cause(ctx))
		}
	}
}

// closeNode makes every later publish to the node read the Node's hold from the API server. It reports whether all
// earlier publishes to the node have ended and can no longer take effect.
func (l *ledger) closeNode(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	// The informer may not have the hold yet, and a publish that trusted it would go ahead.
	delete(l.unheld, node)

	for handle, e := range l.byNode[node] {
		mayTakeEffect := e.state() != Attached && e.late.at(l.now()).Publish
		if mayTakeEffect || l.volumes[handle].locks[node].publishes {
			return false
		}
	}
	return true
}

// fenceLocked checks the fence record against the API server, and unpublishes the volume.
func (c *Controller) fenceLocked(ctx context.Context, lock *keyLock, va *storagev1.VolumeAttachment) error {
	getCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	live, err := c.cfg.Client.StorageV1().VolumeAttachments().Get(getCtx, va.Name, metav1.GetOptions{})
	gone := apierrors.IsNotFound(err)
	if err != nil && !gone {
		return fmt.Errorf("reading it before the fence: %w", err)
	}

	// If the VolumeAttachment is gone, there is nothing to check, but the fence still needs the driver's acknowledgement.
	if !gone {
		if live.UID != va.UID {
			return errors.New("it was deleted and recreated; the new one is not fenced")
		}
		if !volume.Fenced(live) {
			return errors.New("it has no fence record, so it could be published again at once")
		}
		c.ledger.observeWrite(live)
		va = live
	}

	// Prefer the ledger's node ID, which is the latest, unless the ledger knows of no publication.
	if lock.step.nodeID == "" || !lock.before.MayHold() {
		if recorded := va.Annotations[volume.AnnotationNodeID]; recorded != "" {
			lock.step.nodeID = recorded
		}
	}

	lock.step.fenced = true
	lock.step.ofFence = va

	// Only the driver's OK shows that the node has lost the volume. If an error were dropped here, the pod could
	// start elsewhere while the old one still writes.
	return c.unpublish(ctx, lock)
}

// awaitRebuilt waits until Run has filled the ledger. It fails once Run has returned.
func (c *Controller) awaitRebuilt(ctx context.Context) error {
	select {
	case <-c.stopped:
		return errors.New("the attach controller has stopped")
	default:
	}

	select {
	case <-c.rebuilt:
		return nil
	case <-c.stopped:
		return errors.New("the attach controller has stopped")
	case <-ctx.Done():
		return fmt.Errorf("waiting for the attach controller to start: %w", context.Cause(ctx))
	}
}

// fencedRetention is how long a fenced key is kept after its last VolumeAttachment is gone. Until then a publish
// reads the Node's hold from the API server. Afterwards the informer is sure to have the hold, because no watch
// lasts that long.
const fencedRetention = 10 * time.Minute

// expire drops an idle key that is no longer needed. A positive result is when to check it again.
func (l *ledger) expire(k volume.Key, e *keyEntry, now time.Time) time.Duration {
	if left := e.late.left(now); left > 0 {
		return left
	}

	if e.state() != Fenced || len(e.refs) > 0 {
		l.prune(k)
		return 0
	}

	if e.unreferencedAt.IsZero() {
		e.unreferencedAt = now
	}
	left := e.unreferencedAt.Add(fencedRetention).Sub(now)
	if left <= 0 {
		e.setState(Absent)
		l.prune(k)
	}
	return left
}

// recordReportDelay is how long a fence record may block a VolumeAttachment before that is reported. A
// running failover deletes the VolumeAttachment within seconds.
const recordReportDelay = time.Minute

// untilReport returns the rest of recordReportDelay, counted from the first call.
func (r *ref) untilReport(now time.Time) time.Duration {
	if r.blockedSince.IsZero() {
		r.blockedSince = now
	}
	return r.blockedSince.Add(recordReportDelay).Sub(now)
}

// markUnheld records that a live read, started at began, found no hold on the node.
func (l *ledger) markUnheld(node string, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !began.Before(l.holdOffUntil) {
		l.unheld[node] = struct{}{}
	}
}

// holdKnown reports whether a first publish to the node may trust the informer about holds.
func (l *ledger) holdKnown(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.unheld[node]
	return ok
}

// nodeGone forgets the last live read of a Node that was deleted.
func (l *ledger) nodeGone(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unheld, node)
}
