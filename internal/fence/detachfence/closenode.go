package detachfence

import (
	"context"
	"fmt"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
)

// policyWait is how long the policy may take to see a new entry. After that it counts as missing, which status reports.
const policyWait = 5 * time.Second

// closeNode returns once no other volume of the driver can arrive on the node of an attachment. The detach frees a LUN
// under a live mount, which would then write into the next volume that gets the number.
func (f *Fencer) closeNode(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if !va.Status.Attached {
		return nil // it has no mount, and is itself one of those that the others wait for
	}
	_, err, _ := f.closing.Do(va.Spec.NodeName+" "+va.Spec.Attacher, func() (any, error) {
		f.awaitPolicy(ctx, va)
		return nil, f.awaitAttaches(ctx, va.Spec.NodeName, va.Spec.Attacher)
	})
	return err
}

func (f *Fencer) awaitPolicy(ctx context.Context, va *storagev1.VolumeAttachment) {
	err := wait.PollUntilContextTimeout(ctx, retryPause, policyWait, true, func(ctx context.Context) (bool, error) { return f.KeepsOff(ctx, va) == nil, nil })
	if err != nil {
		klog.FromContext(ctx).Info("Warning: detaching although no admission policy keeps other volumes off the node", "volumeAttachment", va.Name)
	}
}

// awaitAttaches reads live, because the cache may lack an attachment that was admitted just before the policy applied.
func (f *Fencer) awaitAttaches(ctx context.Context, node, driver string) error {
	all, err := f.attachments.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing VolumeAttachments: %w", err)
	}
	for _, other := range all.Items {
		if other.Spec.NodeName != node || other.Spec.Attacher != driver || !isUnderWay(&other) {
			continue
		}
		err := wait.PollUntilContextCancel(ctx, retryPause, true, func(ctx context.Context) (bool, error) { return f.endAttach(ctx, other.Name) })
		if err != nil {
			return fmt.Errorf("waiting for the attacher of %s to answer VolumeAttachment %s, whose volume could get the LUN that the fence frees: %w", driver, other.Name, err)
		}
	}
	return nil
}

// endAttach reports whether an attach has ended. It withdraws one that has failed, which the attacher would retry for
// ever. No node has mounted that volume, and Kubernetes asks for it again once the hold has ended.
func (f *Fencer) endAttach(ctx context.Context, name string) (ended bool, err error) {
	va, err := f.attachments.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return true, nil
	case err != nil:
		return false, err
	case !isUnderWay(va):
		return true, nil
	case va.Status.AttachError == nil, va.DeletionTimestamp != nil, isPinned(va): // a pinned one is deleted by its own fence
		return false, nil
	}
	klog.FromContext(ctx).Info("Withdrawing a failed attach to a node that is being fenced", "volumeAttachment", name, "node", va.Spec.NodeName)
	return false, f.attachments.Delete(ctx, name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &va.UID, ResourceVersion: &va.ResourceVersion}})
}

// isUnderWay reports whether the attacher may still publish a volume. Once it has tried the detach, it does not.
func isUnderWay(va *storagev1.VolumeAttachment) bool {
	if va.Status.Attached {
		return false
	}
	awaitsDetach := hasAttacherFinalizer(va) && va.Status.DetachError == nil
	return va.DeletionTimestamp == nil || awaitsDetach
}
