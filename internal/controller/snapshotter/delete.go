package snapshotter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
)

// reconcileDeleted finalizes a deleted content, or else treats it as a live one.
func (r *reconciler) reconcileDeleted(ctx context.Context, c *content) error {
	switch {
	case r.released(c):
		// A call may have created a snapshot that the status does not name. Only its repetition yields the ID to delete.
		if c.has(r.beingCreated()) && !c.retain {
			return r.makeReady(ctx, c)
		}
		return r.finalize(ctx, c)
	case c.retain:
		// The snapshot stays in any case, so here it is enough that the owner is missing.
		owner, err := r.readOwner(ctx, r.names, c)
		if err != nil {
			return r.failDelete(ctx, c, err)
		}
		if owner == nil {
			return r.finalize(ctx, c)
		}
		r.warnOnce(c, r.deleteError, fmt.Sprintf("The content stays while its %s exists.", r.owner))
	default:
		r.warnOnce(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted: its %s has not released it. To keep the snapshot, set deletionPolicy to Retain. "+
			"To delete it, delete the %[2]s; if that has gone, and no other cluster uses the snapshot, set the annotation %[3]s=yes.",
			cmp.Or(c.id, "of the content"), r.owner, r.beingDeleted()))
	}

	// The content stays, and its owner may still wait for the snapshot.
	if err := r.makeReady(ctx, c); err != nil {
		return err
	}
	return controlloop.After(r.cfg.RetryIntervalMax, nil)
}

// readOwner returns the object that has the name of the content's owner, or nil.
func (r *reconciler) readOwner(ctx context.Context, n names, c *content) (*unstructured.Unstructured, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	owner, err := r.cfg.Dynamic.Resource(n.resource("s")).Namespace(c.owner.Namespace).Get(ctx, c.owner.Name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("reading the content's %s: %w", n.owner, err)
	}
	return owner, nil
}

// finalize deletes the snapshot of a deleted content, unless it must stay, and removes the finalizer.
func (r *reconciler) finalize(ctx context.Context, c *content) (err error) {
	others := slices.DeleteFunc(slices.Clone(c.Finalizers), func(f string) bool { return f == r.finalizer() })
	if c.retain {
		return r.setFinalizers(ctx, c, others)
	}

	// A member is deleted only with its group. Without a handle in the status, the driver has never confirmed that the
	// snapshot is this content's.
	if c.inGroup || !c.recorded {
		r.reportLeft(c)
		return r.setFinalizers(ctx, c, others)
	}

	if err := r.deleteSnapshot(ctx, c); err != nil {
		return err
	}

	// Another finalizer keeps the content, which must not look usable without its snapshot.
	if len(others) > 0 && c.ready {
		c, err = r.patch(ctx, c, nil, fields{"readyToUse": false})
		if err != nil {
			return err
		}
	}
	return r.setFinalizers(ctx, c, others)
}

// setFinalizers replaces the finalizers of a content, unless that is gone.
func (r *reconciler) setFinalizers(ctx context.Context, c *content, finalizers []string) error {
	if _, err := r.patch(ctx, c, fields{"finalizers": finalizers}, nil); err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}

// deleteSnapshot has the driver delete a snapshot, once nothing else needs it. It returns nil only if the driver has.
func (r *reconciler) deleteSnapshot(ctx context.Context, c *content) error {
	p := r.records.Of(c.Name, c.UID)

	// Until its deadline, the call of a former leader may create the snapshot again.
	if left := r.cfg.Timeout - time.Since(r.started); p.inherited && left > 0 {
		return controlloop.After(left, nil)
	}

	if r.cfg.Restores(c.id) || slices.ContainsFunc(c.members, r.cfg.Restores) {
		// Only the second check warns. The first may have come before the provisioner had loaded its journal.
		p.restoreChecks++
		if p.restoreChecks == 2 {
			r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted yet: a volume is being created from it.", c.id))
		}
		return controlloop.After(recheck, nil)
	}

	secrets, err := r.readSecret(ctx, r.secretOf(c))
	if err != nil {
		return r.failDelete(ctx, c, err)
	}

	neededBy, err := r.findContentNeeding(ctx, c)
	if err != nil {
		return r.failDelete(ctx, c, err)
	}
	if neededBy != "" {
		r.warnOnce(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted yet: content %s refers to it too. Deleting that content deletes the snapshot, whatever its policy. "+
			"To keep the snapshot, set deletionPolicy to Retain on content %s.", c.id, neededBy, c.Name))
		// No event wakes a group, so it is polled. The interval grows, because each check lists all contents.
		return controlloop.After(min(max(time.Since(c.DeletionTimestamp.Time), minPoll), r.cfg.RetryIntervalMax), nil)
	}

	// The policy may have been changed to Retain a moment ago.
	if err := r.confirm(ctx, c); err != nil {
		return err
	}

	call, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	if err := r.kind.delete(call, c, secrets); err != nil {
		return r.failDelete(ctx, c, err)
	}
	klog.FromContext(ctx).Info("Deleted snapshot", "snapshot", c.id, "content", c.Name, "owner", klog.KRef(c.owner.Namespace, c.owner.Name))
	r.changed(c)
	return nil
}

// findContentNeeding returns the name of another content for which the snapshot must stay, or "".
func (r *reconciler) findContentNeeding(ctx context.Context, c *content) (string, error) {
	for _, other := range r.contentsOf(c.id) {
		if other.UID != c.UID && r.needsSnapshot(other) {
			return other.Name, nil
		}
	}
	if len(c.members) == 0 {
		return "", nil
	}
	return r.findContentNeedingMember(ctx, c)
}

// reportLeft names what a content with policy Delete may leave on the storage.
func (r *reconciler) reportLeft(c *content) {
	// The deletion of a dynamic group takes its members along, so nothing is left.
	if c.inGroup && !c.preProvisioned() {
		return
	}

	switch {
	case c.inGroup:
		r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted: the driver reports it as a member of a group snapshot. Delete the group instead.", c.id))
	case c.preProvisioned():
		r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted: the content was deleted before the driver confirmed the snapshot. To delete it, import it again.", c.id))
	case c.failure != "" || r.records.Of(c.Name, c.UID).sent.Name != "":
		r.reportUnnamed(c)
	}
}

// reportUnnamed reports a content that goes after a call that has failed or is uncertain.
func (r *reconciler) reportUnnamed(c *content) {
	if c.owner.UID == "" {
		return
	}
	req, err := recordedRequest(c)
	if err != nil {
		req.Name = r.snapshotName(c.owner.UID)
	}
	r.warn(c, r.creationFailed, fmt.Sprintf("The content was deleted before the driver confirmed snapshot %s. If the storage has it, delete it there.", req.Name))
}

func (r *reconciler) failDelete(ctx context.Context, c *content, cause error) error {
	if ctx.Err() == nil && !errors.Is(cause, kube.ErrNotLeader) {
		r.warn(c, r.deleteError, fmt.Sprintf("Failed to delete snapshot %s: %v", cmp.Or(c.id, "of the content"), cause))
	}
	return cause
}
