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

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// maxSteps bounds the steps that an item takes in one go; a key needs three at
// most (unpublish, publish, commit), and conflicts come on top.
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
				c.workPV(ctx, it)
			case it.uid != "":
				c.workAttachment(ctx, it)
			default:
				c.workKey(ctx, q, it)
			}
			return nil
		})
		if err != nil {
			c.backOff(q, it, err)
		}
	}
}

// workKey takes a key as far as it goes: until there is nothing to do, something
// to wait for, or a failure.
func (c *Controller) workKey(ctx context.Context, q *queue, it item) {
	for range maxSteps {
		s, cl := c.ledger.next(it.key, c.facts(it.key), parked{queue: q, item: it}, c.cfg.Clock.Now())
		if s.Kind.Waits() {
			c.await(ctx, q, it, s)
			return
		}
		if right := c.queues.forKind(s.Kind); q != right && q != right.retry {
			cl.release()
			right.route(it)
			return
		}
		if wait := c.guardFor(ctx, s); wait > 0 {
			cl.release()
			q.AddAfter(it, wait)
			return
		}
		err := c.carryOut(ctx, cl)
		if err != nil && !c.mend(ctx, s, err) {
			c.fail(ctx, it, s, err)
			return
		}
		if err == nil {
			c.queues.forget(it)
			if s.Kind.Detaches() && !c.Holds(it.key.Handle) {
				c.cfg.Released(it.key.Handle)
			}
		}
	}
	c.backOff(q, it, errChanged)
}

// carryOut does one step under its claim.
func (c *Controller) carryOut(ctx context.Context, cl *claim) error {
	defer cl.release()
	switch cl.step.Kind {
	case Publish, Republish:
		return c.publish(ctx, cl)
	case Commit:
		return c.adopt(ctx, cl)
	case Unpublish:
		return c.unpublish(ctx, cl)
	case HandOver:
		c.handOver(ctx, cl)
		return nil
	case Release:
		return c.letGo(ctx, cl)
	default:
		return fmt.Errorf("no way to carry out %s", cl.step.Kind)
	}
}

// await leaves the item to what will wake it, and shows why where a person may
// wonder.
func (c *Controller) await(ctx context.Context, q *queue, it item, s step) {
	switch s.Kind {
	case AwaitDetach:
		message := fmt.Sprintf("Waiting for detach from node %s: the volume may be on one node only", s.Node)
		if s.va != nil && c.tell(s.va, v1.EventTypeNormal, ReasonWaitingForDetach, message) {
			c.metrics.held.WithLabelValues("detach").Inc()
			klog.FromContext(ctx).Info("Waiting for detach from another node", "volumeAttachment", klog.KObj(s.va), "volume", s.key.Handle, "node", s.key.Node, "otherNode", s.Node)
		}
	case AwaitNode:
		message := fmt.Sprintf("Node %s is held (annotation %s): it may still have the volume mounted from before a fence", s.key.Node, volume.HoldKey(c.cfg.DriverName))
		if s.va != nil && c.tell(s.va, v1.EventTypeNormal, ReasonNodeHeld, message) {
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

// mend answers errors that only say that the world has moved on: the ledger is
// brought up to date, and the key decided anew.
func (c *Controller) mend(ctx context.Context, s step, err error) bool {
	switch {
	case s.va == nil:
		return false
	case errors.Is(err, errChanged):
		return true
	case isNotFoundVA(err):
		c.ledger.vanished(s.va.UID)
		return true
	case apierrors.IsConflict(err):
		_, lerr := c.liveVA(ctx, s.va.Name, s.va.UID)
		if isNotFoundVA(lerr) {
			c.ledger.vanished(s.va.UID)
			return true
		}
		return lerr == nil
	default:
		return false
	}
}

// fail backs the item off and shows the error.
func (c *Controller) fail(ctx context.Context, it item, s step, err error) {
	defer c.backOff(c.queues.forKind(s.Kind), it, err)
	if errors.Is(err, errNotLeader) || errors.Is(err, errDraining) || ctx.Err() != nil {
		return
	}
	klog.FromContext(ctx).Error(err, "Failed to reconcile an attachment", "step", s.Kind, "volume", s.key.Handle, "node", s.key.Node, "failures", c.queues.failures(it)+1)
	if s.va == nil || errors.Is(err, errHeld) || c.passing(it, err) {
		return
	}
	if va, _, _, ok := c.ledger.lookup(s.va.UID); ok {
		_, _ = c.reportAttempt(ctx, va, s.Kind.Detaches() && va.DeletionTimestamp != nil, err) // the next attempt reports it again
	}
}

// passing reports whether an error may well be gone at the next attempt, and so
// is not shown at the first: kube-controller-manager answers each attachError by
// a backoff of its own, of up to two minutes, and would see the success late.
// ResourceExhausted is never held back, since the kubelet acts on it.
func (c *Controller) passing(it item, err error) bool {
	if c.queues.failures(it) > 0 {
		return false
	}
	if apierrors.IsConflict(err) || errors.Is(err, errNoPV) {
		return true
	}
	code, _ := codeOf(err)
	return interrupted(code)
}

// workAttachment is for VolumeAttachments without a known key.
func (c *Controller) workAttachment(ctx context.Context, it item) {
	va, key, resolved, ok := c.ledger.lookup(it.uid)
	switch {
	case !ok:
		c.queues.forget(it)
	case c.cfg.Trivial:
		c.workTrivial(ctx, it, va)
	case resolved:
		c.enqueue(item{key: key}, false)
	default:
		c.workUnresolved(ctx, it, va)
	}
}

// workUnresolved shows why nothing can be done. Once that is written, it is not
// tried again before the PersistentVolume changes.
func (c *Controller) workUnresolved(ctx context.Context, it item, va *storagev1.VolumeAttachment) {
	res, err := c.resolve(va)
	if err == nil {
		c.queues.forget(it)
		c.ledger.observe(va, res)
		c.enqueue(item{key: res.key}, true)
		return
	}
	deleting := va.DeletionTimestamp != nil
	if deleting && !slices.Contains(va.Finalizers, c.finalizer) || c.mayAct() != nil {
		c.queues.forget(it)
		return
	}
	if c.passing(it, err) {
		c.backOff(c.queues.attach, it, err)
		if _, err := c.resolve(va); err == nil {
			c.enqueue(it, true) // it came before the backoff did, which its event would have ended
		}
		return
	}
	klog.FromContext(ctx).Info("Cannot tell which volume a VolumeAttachment is for", "volumeAttachment", klog.KObj(va), "reason", err.Error())
	if _, unwritten := c.report(ctx, va, deleting, err); unwritten != nil {
		c.backOff(c.queues.attach, it, unwritten)
		return
	}
	c.queues.forget(it)
}

// workTrivial is for a driver that has nothing to publish: the VolumeAttachment
// is attached because it exists, and a finalizer of an older setup comes off.
func (c *Controller) workTrivial(ctx context.Context, it item, va *storagev1.VolumeAttachment) {
	err := c.trivial(ctx, va)
	switch {
	case err == nil:
		c.queues.forget(it)
	case isNotFoundVA(err):
		c.queues.forget(it)
		c.ledger.vanished(va.UID)
	default:
		if apierrors.IsConflict(err) {
			_, _ = c.liveVA(ctx, va.Name, va.UID) // the next attempt tells
		} else {
			klog.FromContext(ctx).Error(err, "Failed to mark a VolumeAttachment", "volumeAttachment", klog.KObj(va))
		}
		c.backOff(c.queues.attach, it, err)
	}
}

func (c *Controller) trivial(ctx context.Context, va *storagev1.VolumeAttachment) error {
	switch {
	case va.DeletionTimestamp == nil && !va.Status.Attached:
		if err := c.commit(ctx, va, nil); err != nil {
			return fmt.Errorf("marking it attached: %w", err)
		}
	case va.DeletionTimestamp != nil && slices.Contains(va.Finalizers, c.finalizer):
		_, err := c.patchVA(ctx, va, true, object{"finalizers": without(va.Finalizers, c.finalizer)}, nil)
		if err != nil {
			return fmt.Errorf("removing finalizer: %w", err)
		}
	}
	return nil
}
