package attach

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// maxSteps bounds the steps of one reconcile. A key needs at most three (unpublish, publish, commit),
// plus retries after conflicts.
const maxSteps = 8

// worker reconciles the items of a queue until it is shut down. A panic only backs off its item.
func (c *Controller) worker(ctx context.Context, q *queue) {
	for it := range q.Items(ctx) {
		if c.draining() {
			continue // a queue that was shut down still yields its remaining items
		}

		err := runner.Recover(klog.FromContext(ctx), c.metrics.panics, func() error {
			switch {
			case it.pv != "":
				c.reconcilePV(ctx, it)
			case it.uid != "":
				c.reconcileAttachment(ctx, it)
			default:
				c.reconcileKey(ctx, q, it)
			}
			return nil
		})
		if err != nil {
			c.backOff(q, it, err)
		}
	}
}

// reconcileKey executes steps until the key is in sync, has to wait, or fails.
func (c *Controller) reconcileKey(ctx context.Context, q *queue, it item) {
	for range maxSteps {
		s, lock := c.ledger.next(it.key, c.facts(it.key), waiter{queue: q, item: it}, c.cfg.Clock.Now())
		if s.Kind.Waits() {
			c.await(ctx, q, it, s)
			return
		}

		// The item was queued by a guess. An attach must not occupy a worker for detaches, nor the other way round.
		if right := c.queues.forKind(s.Kind); q != right && q != right.retry {
			lock.release()
			right.route(it)
			return
		}

		wait := c.manualDetachDelay(ctx, s)
		if wait > 0 {
			lock.release()
			klog.FromContext(ctx).V(4).Info("Not detaching yet, because a Ready node still uses the volume", "volume", s.key.Handle, "node", s.key.Node, "atMost", wait)
			q.AddAfter(it, wait)
			return
		}

		end, busy := c.beginInOrder(ctx, q, it, s)
		if busy != nil {
			lock.release() // or a fence of this volume would have to wait for the other controller's call too
			q.AddAfter(it, busy.Left)
			return
		}

		err := c.execute(ctx, lock, end)
		if err != nil {
			decideAgain := c.refreshStale(ctx, s, err)
			if decideAgain {
				continue
			}
			c.fail(ctx, it, s, err)
			return
		}

		c.queues.forget(it)
		if s.Kind.Detaches() && !c.Holds(it.key.Handle) {
			c.cfg.Released(it.key.Handle)
		}
	}

	c.backOff(q, it, errChanged)
}

// execute runs the lock's step, releases the lock and calls end.
func (c *Controller) execute(ctx context.Context, lock *keyLock, end func()) error {
	defer end()
	defer lock.release()
	switch lock.step.Kind {
	case Publish, Republish:
		return c.publish(ctx, lock)
	case Commit:
		return c.markAttached(ctx, lock)
	case Unpublish:
		return c.unpublish(ctx, lock)
	case HandOver:
		c.handOver(ctx, lock)
		return nil
	case Release:
		return c.removeFinalizer(ctx, lock)
	default:
		return fmt.Errorf("unknown step %s", lock.step.Kind)
	}
}

// waitReasons explains, for the log, each kind of step that waits.
var waitReasons = map[Kind]string{
	AwaitCall:    "another call or a fence for the volume goes first",
	AwaitDetach:  "another node may have the volume, and only one may",
	AwaitNode:    "the node is held after a fence",
	AwaitRecord:  "the VolumeAttachment has a fence record",
	AwaitHoldOff: "an unanswered call, or a call of the previous leader, may still take effect",
}

// await reports why a step waits, and requeues the item if the wait has a deadline.
func (c *Controller) await(ctx context.Context, q *queue, it item, s step) {
	if reason, ok := waitReasons[s.Kind]; ok {
		klog.FromContext(ctx).V(4).Info("Not attaching or detaching yet", "volume", s.key.Handle, "node", s.key.Node, "reason", reason)
	}

	switch s.Kind {
	case AwaitDetach:
		if s.va == nil {
			return
		}
		message := fmt.Sprintf("Waiting for detach from node %s: the volume may be on one node only", s.Node)
		first := c.event(s.va, v1.EventTypeNormal, ReasonWaitingForDetach, message)
		if first {
			c.metrics.held.WithLabelValues("detach").Inc()
			klog.FromContext(ctx).Info("Waiting for detach from another node", "volumeAttachment", klog.KObj(s.va), "volume", s.key.Handle, "node", s.key.Node, "otherNode", s.Node)
		}
	case AwaitNode:
		if s.va == nil {
			return
		}
		message := fmt.Sprintf("Node %s is held (annotation %s): it may still have a volume mounted from before a fence", s.key.Node, volume.HoldKey(c.cfg.DriverName))
		first := c.event(s.va, v1.EventTypeNormal, ReasonNodeHeld, message)
		if first {
			c.metrics.held.WithLabelValues("node").Inc()
			klog.FromContext(ctx).Info("Waiting for a node's hold to be lifted", "volumeAttachment", klog.KObj(s.va), "volume", s.key.Handle, "node", s.key.Node)
		}
	case AwaitRecord:
		if s.wait > 0 {
			c.queues.forget(it)
			q.AddAfter(it, s.wait)
			return
		}
		c.reportRecord(ctx, it, s)
	case AwaitHoldOff:
		if err := c.reportHoldOff(ctx, s); err != nil {
			c.fail(ctx, it, s, err)
			return
		}
		q.AddAfter(it, s.wait)
	case Nothing:
		c.queues.forget(it)
		if s.wait > 0 {
			q.AddAfter(it, s.wait)
		}
	}
}

// refreshStale updates the ledger after an error caused by stale data. It reports whether the key can be
// decided again right away.
func (c *Controller) refreshStale(ctx context.Context, s step, err error) bool {
	switch {
	case s.va == nil:
		return false
	case errors.Is(err, errChanged):
		return true
	case isNotFoundVA(err):
		c.ledger.markGone(s.va.UID)
		return true
	case apierrors.IsConflict(err):
		_, lerr := c.liveVA(ctx, s.va.Name, s.va.UID)
		if isNotFoundVA(lerr) {
			c.ledger.markGone(s.va.UID)
			return true
		}
		return lerr == nil
	default:
		return false
	}
}

// fail reports the error and backs the item off.
func (c *Controller) fail(ctx context.Context, it item, s step, err error) {
	defer c.backOff(c.queues.forKind(s.Kind), it, err)
	if errors.Is(err, errNotLeader) || errors.Is(err, errDraining) || ctx.Err() != nil {
		return
	}

	logger := klog.FromContext(ctx).WithValues("step", s.Kind, "volume", s.key.Handle, "node", s.key.Node)
	if errors.Is(err, errHeld) || c.firstTransientError(it, err) {
		logger.Info("Requeueing an attachment", "reason", err.Error())
		return
	}

	logger.Error(err, "Failed to reconcile an attachment", "failures", c.queues.failures(it)+1)
	if s.va == nil {
		return
	}
	if va, _, _, ok := c.ledger.lookup(s.va.UID); ok {
		detach := s.Kind.Detaches() && va.DeletionTimestamp != nil
		_, _ = c.reportAttempt(ctx, va, detach, err) // if this write fails, the next attempt reports the error again
	}
}

// firstTransientError reports whether to keep an error out of the status for one attempt.
// kube-controller-manager backs off for up to two minutes after an attachError, and would see the
// success late. ResourceExhausted is always reported, because the kubelet acts on it.
func (c *Controller) firstTransientError(it item, err error) bool {
	if c.queues.failures(it) > 0 {
		return false
	}
	if apierrors.IsConflict(err) || errors.Is(err, errNoPV) {
		return true
	}

	code, _ := codeOf(err)
	return csirequest.Interrupted(code)
}

// reconcileAttachment handles a VolumeAttachment that was queued without a key.
func (c *Controller) reconcileAttachment(ctx context.Context, it item) {
	va, key, resolved, ok := c.ledger.lookup(it.uid)
	switch {
	case !ok:
		c.queues.forget(it)
	case c.cfg.Trivial:
		c.reconcileTrivial(ctx, it, va)
	case resolved:
		c.enqueue(item{key: key}, keepBackoff)
	default:
		c.reconcileUnresolved(ctx, it, va)
	}
}

// reconcileUnresolved resolves a VolumeAttachment, or reports why it cannot. After the report it is
// retried only when the PersistentVolume changes.
func (c *Controller) reconcileUnresolved(ctx context.Context, it item, va *storagev1.VolumeAttachment) {
	res, err := c.resolve(va)
	if err == nil {
		c.queues.forget(it)
		c.ledger.observe(va, res)
		c.enqueue(item{key: res.key}, withoutBackoff)
		return
	}

	deleting := va.DeletionTimestamp != nil
	released := deleting && !slices.Contains(va.Finalizers, c.finalizer)
	if released || c.checkLeader() != nil {
		c.queues.forget(it)
		return
	}

	if c.firstTransientError(it, err) {
		c.backOff(c.queues.attach, it, err)
		if _, err := c.resolve(va); err == nil {
			c.enqueue(it, withoutBackoff) // the PersistentVolume's event came too early to reset this backoff
		}
		return
	}

	klog.FromContext(ctx).Info("Cannot resolve the volume of a VolumeAttachment", "volumeAttachment", klog.KObj(va), "reason", err.Error())
	if _, writeErr := c.reportError(ctx, va, deleting, err); writeErr != nil {
		c.backOff(c.queues.attach, it, writeErr)
		return
	}

	c.queues.forget(it)
}

// reconcileTrivial serves drivers without ControllerPublishVolume. See Config.Trivial.
func (c *Controller) reconcileTrivial(ctx context.Context, it item, va *storagev1.VolumeAttachment) {
	err := c.patchTrivial(ctx, va)
	switch {
	case err == nil:
		c.queues.forget(it)
	case isNotFoundVA(err):
		c.queues.forget(it)
		c.ledger.markGone(va.UID)
	default:
		if apierrors.IsConflict(err) {
			_, _ = c.liveVA(ctx, va.Name, va.UID) // the next attempt reports any error
		} else if ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to mark a VolumeAttachment", "volumeAttachment", klog.KObj(va))
		}
		c.backOff(c.queues.attach, it, err)
	}
}

// patchTrivial marks a VolumeAttachment as attached, or removes our finalizer from one that is being deleted.
func (c *Controller) patchTrivial(ctx context.Context, va *storagev1.VolumeAttachment) error {
	switch {
	case va.DeletionTimestamp == nil && !va.Status.Attached:
		if err := c.commit(ctx, va, nil); err != nil {
			return fmt.Errorf("marking it attached: %w", err)
		}
	case va.DeletionTimestamp != nil && slices.Contains(va.Finalizers, c.finalizer):
		_, err := c.patchVA(ctx, va, thisVersion, object{"finalizers": without(va.Finalizers, c.finalizer)}, nil)
		if err != nil {
			return fmt.Errorf("removing finalizer: %w", err)
		}
	}
	return nil
}
