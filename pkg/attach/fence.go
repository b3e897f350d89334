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

	"github.com/ha-sidecar/ha-sidecar/internal/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Fence unpublishes the volume of a VolumeAttachment that carries a fence
// record, by the node ID recorded at publish, and returns nil only once the
// driver has acknowledged that. From then on the volume is not published to
// that node again before live reads show neither record nor hold, and its
// VolumeAttachment is released without another call when it is deleted.
//
// It waits for a call in flight for the volume to end, at most for its deadline;
// after a change of leader it also waits, for a key of the former leader, until
// that one's calls have ended: a publish of it could land after the fence. ctx
// bounds these waits; the call, once begun, goes on to its own deadline,
// Config.Timeout, though ctx ends. An error means that the node may still have
// the volume; the call may be made again.
func (c *Controller) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if err := c.fence(ctx, va); err != nil {
		c.metrics.fences.WithLabelValues("error").Inc()
		if errors.Is(err, errNoNodeID) {
			c.tell(va, v1.EventTypeWarning, ReasonNodeIDUnknown, text.Truncate("Cannot fence: "+err.Error(), maxMessage))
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
	c.ledger.observeWrite(va)
	f := c.facts(res.key)
	f.exclusive = res.exclusive
	cl, err := c.ledger.claimForFence(ctx, res.key, f, c.cfg.Clock.Now, c.cfg.Clock.After)
	if err != nil {
		return err
	}
	// A key without a VolumeAttachment has nobody else to bring it to the lanes,
	// which are to forget it in time.
	defer c.enqueue(item{key: res.key}, false)
	defer cl.release()
	if cl.before == Fenced {
		return nil
	}
	return c.fenceClaimed(ctx, cl, va)
}

// fenceClaimed does the rest of a fence under its claim.
func (c *Controller) fenceClaimed(ctx context.Context, cl *claim, va *storagev1.VolumeAttachment) error {
	getCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	live, err := c.cfg.Client.StorageV1().VolumeAttachments().Get(getCtx, va.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		// Nobody asks for the volume there any more; the driver's word is
		// wanted nevertheless.
	case err != nil:
		return fmt.Errorf("reading it before the fence: %w", err)
	case live.UID != va.UID:
		return errors.New("it was deleted and made again; the new one is not fenced")
	case !volume.Fenced(live):
		return errors.New("it carries no fence record, so that it could be published again at once")
	default:
		c.ledger.observeWrite(live)
		va = live
	}
	// What the ledger knows is what this process or the API recorded last; for
	// a key that it holds to be absent the record is all there is.
	if cl.step.nodeID == "" || !cl.before.MayHold() {
		if recorded := va.Annotations[volume.AnnotationNodeID]; recorded != "" {
			cl.step.nodeID = recorded
		}
	}
	cl.step.fenced = true
	return c.unpublish(ctx, cl)
}

// awaitRebuilt waits until Run has rebuilt the ledger.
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

// fencedMemory is how long a fenced key is remembered that no VolumeAttachment
// speaks of any more. Until then a publish reads the Node's hold live; after it
// the informer tells of the hold, whatever became of its watch: none lasts as long.
const fencedMemory = 10 * time.Minute

// fade forgets a fenced key in time, and returns how long that is still to take. One
// for which a late call may take effect is checked again when that is over.
func (l *ledger) fade(k volume.Key, e *keyEntry, now time.Time) time.Duration {
	if left := e.late.left(now); left > 0 {
		return left
	}
	if wait, again := e.recheck(now); again {
		return wait
	}
	if e.state() != Fenced || len(e.refs) > 0 {
		l.prune(k)
		return 0
	}
	if e.leftAt.IsZero() {
		e.leftAt = now
	}
	left := e.leftAt.Add(fencedMemory).Sub(now)
	if left <= 0 {
		e.become(Absent)
		l.prune(k)
	}
	return left
}

// recordPatience is how long a fence record may keep a VolumeAttachment back
// before that is shown. A walk at work deletes it in seconds.
const recordPatience = time.Minute

// patience is what is left of recordPatience.
func (r *ref) patience(now time.Time) time.Duration {
	if r.keptSince.IsZero() {
		r.keptSince = now
	}
	return r.keptSince.Add(recordPatience).Sub(now)
}

// noHold notes that a live read that began then showed the node without a hold.
func (l *ledger) noHold(node string, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !began.Before(l.holdOffUntil) {
		l.unheld[node] = struct{}{}
	}
}

// holdKnown reports whether the informer does for a first publish onto the node.
func (l *ledger) holdKnown(node string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.unheld[node]
	return ok
}

// nodeGone forgets what was read of a node.
func (l *ledger) nodeGone(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unheld, node)
}
