package snapshotter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// clockSkew is how far the storage's clock may be behind the API server's.
const clockSkew = time.Minute

// released reports whether the content itself shows that no owner needs it.
func (r *reconciler) released(c *content) bool {
	return c.has(r.beingDeleted()) || len(c.volumes) == 0 && c.owner.UID == ""
}

// awaitOwner handles a deleted content that snapshot-controller has not released. It never will if the owner has gone first.
func (r *reconciler) awaitOwner(ctx context.Context, c *content) error {
	read, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	// An owner with another UID counts too: it may be the same one, restored from a backup.
	_, err := r.cfg.Dynamic.Resource(r.resource("s")).Namespace(c.owner.Namespace).Get(read, c.owner.Name, metav1.GetOptions{})
	switch {
	case err == nil && c.id != "" && !c.ready:
		return r.poll(ctx, c)
	case err == nil:
		return r.await(c, fmt.Sprintf("The content stays while %s %s/%s exists. "+
			"If the snapshot must outlive both, set deletionPolicy to Retain.", r.owner, c.owner.Namespace, c.owner.Name))
	// The API server also answers 404 for a version that it does not serve.
	case !apierrors.IsNotFound(err) || apierrors.IsUnexpectedServerError(err):
		return r.failDelete(ctx, c, fmt.Errorf("reading %s %s/%s: %w", r.owner, c.owner.Namespace, c.owner.Name, err))
	// A content that was imported, or restored from a backup, may never have had its owner in this cluster.
	case r.deletesSnapshot(c) && (len(c.volumes) == 0 || c.created.Before(c.CreationTimestamp.Add(-clockSkew))):
		return r.await(c, fmt.Sprintf("Snapshot %s is not deleted: it is older than the content, and no %s has released it. "+
			"To keep it, set deletionPolicy to Retain. To delete it, set the annotation %s=yes.", c.id, r.owner, r.beingDeleted()))
	}
	return r.finalize(ctx, c)
}

// await reports what a user has to do.
func (r *reconciler) await(c *content, message string) error {
	r.warn(c, r.deleteError, message)
	return controlloop.After(r.cfg.RetryIntervalMax, nil)
}

func (*reconciler) deletesSnapshot(c *content) bool { return !c.retain && c.id != "" && !c.inGroup }

// finalize deletes the snapshot of a deleted content, unless it must stay, and removes the finalizer.
func (r *reconciler) finalize(ctx context.Context, c *content) (err error) {
	others := slices.DeleteFunc(slices.Clone(c.Finalizers), func(f string) bool { return f == r.finalizer() })
	if !c.retain && c.inGroup && len(c.volumes) == 0 {
		r.reportInGroup(c)
	}
	if r.deletesSnapshot(c) {
		if err := r.deleteSnapshot(ctx, c); err != nil {
			return err
		}
		if len(others) > 0 && c.ready { // the content outlives its snapshot
			if c, err = r.patch(ctx, c, nil, fields{"readyToUse": false}); err != nil {
				return err
			}
		}
	}
	if _, err := r.patch(ctx, c, fields{"finalizers": others}, nil); err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}

// deleteSnapshot returns nil once the content may go.
func (r *reconciler) deleteSnapshot(ctx context.Context, c *content) error {
	p := r.records.Of(c.Name, c.UID)
	// Until its deadline, the call of a former leader may create the snapshot again.
	if left := r.cfg.Timeout - time.Since(r.started); p.inherited && left > 0 {
		return controlloop.After(left, nil)
	}
	if r.cfg.Restores(c.id) || slices.ContainsFunc(c.members, r.cfg.Restores) {
		if p.restoreChecks++; p.restoreChecks == 2 { // the first may precede the loading of the provisioner's journal
			r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted yet: a volume is being created from it.", c.id))
		}
		return controlloop.After(recheck, nil)
	}
	secrets, missing, err := r.secrets(ctx, c)
	if err != nil {
		return r.failDelete(ctx, c, err)
	}
	keeper, err := r.keeper(ctx, c)
	if err != nil {
		return r.failDelete(ctx, c, err)
	}
	// The policy may have been changed to Retain a moment ago.
	if err := r.confirm(ctx, c); err != nil {
		return err
	}
	if keeper != "" {
		r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted: content %s refers to it too.", c.id, keeper))
		return nil
	}
	call, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	switch err := r.kind.delete(call, c, secrets); {
	case errors.Is(err, errInGroup):
		r.reportInGroup(c)
	case err != nil && status.Code(err) != codes.NotFound:
		return r.failDelete(ctx, c, explainMissing(err, missing))
	}
	r.changed(c)
	return nil
}

// keeper returns the name of another content for which the snapshot must stay, or "".
func (r *reconciler) keeper(ctx context.Context, c *content) (string, error) {
	for _, byID := range r.byID {
		for _, other := range byID(c.id) {
			if other.UID != c.UID && (other.DeletionTimestamp == nil || other.retain || !r.released(other)) {
				return other.Name, nil
			}
		}
	}
	if len(c.members) == 0 {
		return "", nil
	}
	return r.retainedMember(ctx, c)
}

func (r *reconciler) reportInGroup(c *content) {
	r.warn(c, r.deleteError, fmt.Sprintf("Snapshot %s is not deleted: %v. Delete the group instead.", c.id, errInGroup))
}

func (r *reconciler) failDelete(ctx context.Context, c *content, cause error) error {
	if ctx.Err() == nil && !errors.Is(cause, kube.ErrNotLeader) {
		r.warn(c, r.deleteError, fmt.Sprintf("Failed to delete snapshot %s: %v", cmp.Or(c.id, "of the content"), cause))
	}
	return cause
}
