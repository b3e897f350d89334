package source

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
)

// maxConflicts bounds the immediate read-and-update attempts after conflicts.
const maxConflicts = 5

// writeError distinguishes a failed update from a failed read.
type writeError struct {
	of  key
	err error
}

func (e *writeError) Error() string {
	text := "updating the finalizers of " + e.of.String() + ": " + e.err.Error()
	if apierrors.IsForbidden(e.err) {
		text += "; grant the sidecar's ServiceAccount update on " + e.of.resource().GroupResource().String()
	}
	return text
}
func (e *writeError) Unwrap() error { return e.err }

// Protect adds the finalizer to a source, and keeps it there until Release is called for the same user. Call
// it before CreateVolume. It returns nil if a live read shows that the source is the resolved one and is
// protected.
//
// The permission to update VolumeSnapshots is optional, as for external-provisioner. Without it Protect
// reserves the source and returns *Unprotected, and the volume may still be created. Any other error leaves no
// new reservation, and the source must be resolved again.
func (p *Protection) Protect(ctx context.Context, ref Ref, user types.UID) error {
	k := ref.key()
	fresh, err := p.reservations.add(ctx, k, user)
	if err != nil {
		return fmt.Errorf("protecting %s: %w", ref, err)
	}
	err = p.edit(ctx, k, func(obj *unstructured.Unstructured) (bool, error) {
		return addFinalizer(ref, obj)
	})
	var w *writeError
	if k.kind == Snapshot && errors.As(err, &w) && apierrors.IsForbidden(err) {
		p.warn(ctx, err)
		return &Unprotected{Err: err}
	}
	if err != nil {
		if fresh {
			p.Release(ref, user)
		}
		return fmt.Errorf("protecting %s: %w", ref, err)
	}
	return nil
}

// warn says once that snapshots are not protected, and again after it was better.
func (p *Protection) warn(ctx context.Context, err error) {
	if !p.warned.Swap(true) {
		klog.FromContext(ctx).Error(err, "Restoring VolumeSnapshots without protection; they may be deleted meanwhile")
	}
}

// addFinalizer adds the finalizer, unless the object was recreated or is being deleted.
func addFinalizer(ref Ref, obj *unstructured.Unstructured) (changed bool, err error) {
	if obj.GetUID() != ref.UID {
		return false, fmt.Errorf("it was recreated (UID %s, was %s)", obj.GetUID(), ref.UID)
	}
	finalizers := obj.GetFinalizers()
	if slices.Contains(finalizers, ref.key().finalizer()) {
		return false, nil
	}
	if obj.GetDeletionTimestamp() != nil {
		return false, errors.New("it is being deleted")
	}
	obj.SetFinalizers(append(finalizers, ref.key().finalizer()))
	return true, nil
}

// edit reads an object, applies change, and writes the object if it changed.
func (p *Protection) edit(ctx context.Context, k key, change func(*unstructured.Unstructured) (bool, error)) error {
	for range maxConflicts {
		obj, err := p.live.get(ctx, k.resource(), k.namespace, k.name)
		if err != nil {
			return readError(err, k.String(), k.resource().GroupResource())
		}
		changed, err := change(obj)
		if err != nil || !changed {
			return err
		}
		if !p.cfg.IsLeader() {
			return errNotLeader
		}
		err = p.live.update(ctx, k, obj)
		if err == nil {
			if k.kind == Snapshot {
				p.warned.Store(false)
			}
			return nil
		}
		if !apierrors.IsConflict(err) {
			return &writeError{k, err}
		}
	}
	return fmt.Errorf("updating the finalizers of %s conflicted %d times", k, maxConflicts)
}
