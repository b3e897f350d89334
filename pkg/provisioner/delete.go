package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
)

// pollInterval is how often a wait is checked, in case an event was missed.
const pollInterval = 15 * time.Second

// reconcileVolume deletes the volume of a Released PersistentVolume, and maintains the finalizer
// and AnnotationClaimed of any other.
func (ctrl *ProvisionController) reconcileVolume(ctx context.Context, name string) error {
	pv, _ := ctrl.volumes.Get(name) // a lister fails only with NotFound
	if pv == nil {
		return nil
	}

	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("persistentVolume", name))

	// The volume belongs to another process, such as the provisioner of another node.
	if !ctrl.ownsVolume(ctx, pv) {
		return nil
	}

	if ctrl.rules.shouldDelete(pv) {
		if err := ctrl.waitForInherited(pv); err != nil {
			return err
		}
		return ctrl.reclaim(ctx, pv)
	}

	switch ctrl.rules.finalizerFor(pv) {
	case addFinalizer:
		return ctrl.patchPV(ctx, pv, withFinalizer)
	case removeFinalizer:
		if err := ctrl.waitForInherited(pv); err != nil {
			// Without the finalizer, the PersistentVolume could vanish before the inherited operation has
			// seen it, and the operation would then request the volume again.
			return err
		}
		return ctrl.patchPV(ctx, pv, ctrl.rules.withoutUnneededFinalizer)
	}

	if ctrl.lacksClaimed(pv) {
		return ctrl.patchPV(ctx, pv, withClaimed)
	}

	if reason := ctrl.rules.stuckReason(pv); reason != "" {
		return ctrl.refuseDeletion(pv, "The volume is not deleted: "+reason)
	}
	return nil
}

// ownsVolume reports whether this process is responsible for a PersistentVolume.
func (ctrl *ProvisionController) ownsVolume(ctx context.Context, pv *v1.PersistentVolume) bool {
	guard, ok := ctrl.provisioner.(DeletionGuard)
	return !ok || guard.ShouldDelete(ctx, pv)
}

// reclaim deletes the volume and then the PersistentVolume. The cache is enough to refuse, but
// whatever permits the deletion is read from the API server: a stale cache must not cost data.
func (ctrl *ProvisionController) reclaim(ctx context.Context, pv *v1.PersistentVolume) (err error) {
	defer ctrl.forgetIfGone(pv)
	defer func() { ctrl.reportForbiddenRead(pv, ReasonVolumeFailedDelete, err) }()

	// An earlier reconcile may have done a part of the work. The volume is not deleted twice.
	switch deleted := ctrl.volumeRecords.get(pv.UID).deleted; {
	case deleted == pvDeleted && pv.DeletionTimestamp != nil && hasFinalizer(pv):
		// Another process has added the finalizer after our read, or the cache is stale.
		return ctrl.patchPV(ctx, pv, withoutFinalizer)
	case deleted == pvDeleted:
		return nil // the cache is stale
	case deleted == volumeDeleted:
		return ctrl.deletePV(ctx, pv)
	}

	// A PersistentVolume from a backup becomes Released although no user has deleted a claim.
	if ctrl.restored(pv) {
		return ctrl.keepRestored(pv)
	}

	if inUse, ok := errors.AsType[*InUseError](ctrl.checkDetached(pv)); ok {
		return ctrl.waitForDetach(pv, inUse.Reason)
	}

	// Since the cache saw it, a user may have set the policy to Retain, made the PersistentVolume
	// available to another claim, or replaced it.
	live, err := ctrl.livePV(ctx, pv.Name)
	if err != nil {
		return err
	}
	if live == nil || live.UID != pv.UID || !ctrl.rules.shouldDelete(live) || ctrl.markedForReuse(live) {
		klog.FromContext(ctx).V(4).Info("Not deleting the volume, because its PersistentVolume is gone or is no longer due for deletion")
		return nil
	}
	pv = live

	// Released does not prove that no claim wants the data: a claim may name the PersistentVolume,
	// or may have got the same volume from the driver.
	if err := ctrl.checkUnclaimed(ctx, pv); err != nil {
		return err
	}
	if err := ctrl.checkNotReused(ctx, pv); err != nil {
		return err
	}
	if err := ctrl.checkNamesFilledIn(pv); err != nil {
		return err
	}

	done, err := ctrl.deleteOnce(ctx, pv)
	if !done || err != nil {
		return err
	}

	return ctrl.deletePV(ctx, pv)
}

// deleteOnce deletes a volume unless another PersistentVolume still needs it. If several refer to
// the volume and all are due, the first deletes it for all. done reports whether the volume is
// deleted.
func (ctrl *ProvisionController) deleteOnce(ctx context.Context, pv *v1.PersistentVolume) (done bool, err error) {
	src := ctrl.csiVolume(pv)
	if src == nil {
		return ctrl.deleteVolume(ctx, pv)
	}

	name := csiName(src)
	locked := ctrl.volumeLocks.tryLock(name, pv.Name)
	if !locked {
		return false, &requeueError{reason: "the volume is being deleted for another PersistentVolume", after: pollInterval}
	}
	defer func() {
		for _, waiting := range ctrl.volumeLocks.unlock(name) {
			// Not addChanged: two that both fail must not end each other's backoff.
			ctrl.volumeQueue.Add(waiting)
		}
	}()

	// Another PersistentVolume may have deleted the volume while this one was being read. A second
	// call could hit a new volume that has got the same handle.
	if ctrl.volumeRecords.get(pv.UID).deleted != nothingDeleted {
		return true, nil
	}

	// Listing PersistentVolumes for each deletion would be too expensive, so this uses the cache. One
	// watch delivers all changes in order, so the cache has every PersistentVolume that was created
	// before pv became due. It can miss a newer one, and an in-tree one whose translated handle
	// differs from the driver's.
	others := slices.DeleteFunc(ctrl.volumesByHandle(name), func(other *v1.PersistentVolume) bool { return other.UID == pv.UID })
	for _, other := range others {
		if err := ctrl.checkOtherPV(ctx, pv, other); err != nil {
			return false, err
		}
	}

	done, err = ctrl.deleteVolume(ctx, pv)
	if !done {
		return false, err
	}

	// The other PersistentVolumes now only have to be removed.
	for _, other := range others {
		ctrl.setDeleted(other.UID, volumeDeleted)
		ctrl.forgetIfGone(other)
		ctrl.volumeQueue.Add(other.Name)
	}
	return true, nil
}

// deleteVolume has the provisioner delete a detached volume, and reports the result.
func (ctrl *ProvisionController) deleteVolume(ctx context.Context, pv *v1.PersistentVolume) (done bool, err error) {
	start := ctrl.clock.Now()

	// Check again, because the volume may have been attached during the reads from the API server.
	err = ctrl.checkDetached(pv)
	if err == nil {
		err = ctrl.callDelete(ctx, pv)
	}

	var ignored *IgnoredError
	var inUse *InUseError
	switch {
	case err == nil:
		ctrl.setDeleted(pv.UID, volumeDeleted)
		ctrl.metrics.deleted(pv, ctrl.clock.Since(start))
		klog.FromContext(ctx).Info("Deleted the volume")
		ctrl.onChange(pv)
		return true, nil
	case errors.As(err, &ignored):
		klog.FromContext(ctx).V(2).Info("The volume is not deleted here", "reason", ignored.Reason)
		return false, nil
	case errors.As(err, &inUse):
		return false, ctrl.waitForDetach(pv, inUse.Reason)
	default:
		ctrl.metrics.deleteFailed(pv)
		ctrl.recorder.Event(pv, v1.EventTypeWarning, ReasonVolumeFailedDelete, err.Error())
		return false, fmt.Errorf("deleting the volume of PersistentVolume %s: %w", pv.Name, err)
	}
}

// callDelete calls DeleteExt or Delete.
func (ctrl *ProvisionController) callDelete(ctx context.Context, pv *v1.PersistentVolume) error {
	if d, ok := ctrl.provisioner.(ContextDeleter); ok {
		return d.DeleteExt(ctx, pv)
	}
	return ctrl.provisioner.Delete(pv)
}

// deletePV removes our finalizer and then deletes the object. In the other order, the patch would
// race with other controllers that remove their finalizers.
func (ctrl *ProvisionController) deletePV(ctx context.Context, pv *v1.PersistentVolume) error {
	if err := ctrl.patchPV(ctx, pv, withoutFinalizer); err != nil {
		return err
	}

	if pv.DeletionTimestamp != nil {
		ctrl.setDeleted(pv.UID, pvDeleted)
		return nil
	}

	// The UID precondition spares a new PersistentVolume of the same name. Conflict means that there
	// is one, and so ours is gone.
	ctx, cancel := context.WithTimeout(ctx, ctrl.timeout)
	defer cancel()
	err := ctrl.client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID)))
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		err = fmt.Errorf("deleting PersistentVolume %s, whose volume is deleted: %w", pv.Name, withPermissionHint(err, "delete of persistentvolumes"))
		ctrl.recorder.Event(pv, v1.EventTypeWarning, ReasonVolumeFailedDelete, err.Error())
		return err
	}

	ctrl.setDeleted(pv.UID, pvDeleted)
	return nil
}

// forgetIfGone forgets a PersistentVolume that was deleted during its reconcile. No further event
// would do that.
func (ctrl *ProvisionController) forgetIfGone(pv *v1.PersistentVolume) {
	if cached, err := ctrl.volumes.Get(pv.Name); err != nil || cached.UID != pv.UID {
		ctrl.volumeRecords.delete(pv.UID)
		ctrl.reported.Forget(pv.UID)
	}
}

// volumeLocks keep two PersistentVolumes of one volume from deleting it at the same time.
type volumeLocks struct {
	mu sync.Mutex
	// waiting has an entry for each locked volume. It lists the PersistentVolumes that failed to get
	// the lock.
	waiting map[string][]string
}

func (l *volumeLocks) tryLock(volume, pv string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if waiting, locked := l.waiting[volume]; locked {
		l.waiting[volume] = append(waiting, pv)
		return false
	}

	if l.waiting == nil {
		l.waiting = map[string][]string{}
	}
	l.waiting[volume] = nil
	return true
}

func (l *volumeLocks) unlock(volume string) (waiting []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	waiting = l.waiting[volume]
	delete(l.waiting, volume)
	return waiting
}
