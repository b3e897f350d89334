package detachfence

import (
	"cmp"
	"context"
	"fmt"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
)

// policyWait is how long the admission policy may take to see a new entry of the ConfigMap. After that the policy
// counts as missing.
const policyWait = 5 * time.Second

// closeNode returns once no other volume of the driver can arrive on the node of an attachment. The detach frees a LUN
// under a live mount, which would then write into the next volume that gets the number.
func (f *Fencer) closeNode(ctx context.Context, va *storagev1.VolumeAttachment) error {
	// An attachment that is not attached has no mount. It is itself one that the other fences wait for.
	if !va.Status.Attached {
		return nil
	}

	needsPolicy := f.mayReuseLUN(va)
	_, err, _ := f.closing.Do(fmt.Sprint(va.Spec.NodeName, " ", va.Spec.Attacher, needsPolicy), func() (any, error) {
		// The policy stops new attachments. Only then is the list of those in flight complete.
		if err := f.awaitPolicy(ctx, va); err != nil && needsPolicy {
			return nil, fmt.Errorf("%w; %s", describeLUNReuse(err), remedyOfLUNReuse)
		}
		return nil, f.awaitAttaches(ctx, va.Spec.NodeName, va.Spec.Attacher)
	})

	return err
}

// awaitPolicy waits until the admission policy denies new attachments to the node of va, for at most policyWait. It
// returns why it does not.
func (f *Fencer) awaitPolicy(ctx context.Context, va *storagev1.VolumeAttachment) (failure error) {
	// The last failure tells more than the timeout does.
	err := wait.PollUntilContextTimeout(ctx, retryPause, policyWait, true, func(probeCtx context.Context) (bool, error) {
		err := f.KeepsOff(probeCtx, va)
		if probeCtx.Err() == nil {
			failure = err
		}
		return err == nil, nil
	})
	if err == nil {
		return nil
	}
	return cmp.Or(failure, err)
}

// awaitAttaches waits until no attach of the driver to the node is in flight. It reads from the API server, because the
// cache may lack an attachment that was admitted just before the policy applied.
func (f *Fencer) awaitAttaches(ctx context.Context, node, driver string) error {
	all, err := f.attachments.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing VolumeAttachments: %w", err)
	}

	for _, other := range all.Items {
		if other.Spec.NodeName != node || other.Spec.Attacher != driver || !isUnderWay(&other) {
			continue
		}

		klog.FromContext(ctx).V(4).Info("Not detaching yet, because another volume is being attached to the node", "node", node, "volumeAttachment", other.Name)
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
	case va.Status.AttachError == nil, va.DeletionTimestamp != nil, isPinned(va):
		// The attacher is still at work, or the attachment is deleted already, or its own fence will delete it.
		return false, nil
	}

	klog.FromContext(ctx).Info("Withdrawing a failed attach to a node that is being fenced", "volumeAttachment", name, "node", va.Spec.NodeName)
	unchanged := &metav1.Preconditions{UID: &va.UID, ResourceVersion: &va.ResourceVersion}
	return false, f.attachments.Delete(ctx, name, metav1.DeleteOptions{Preconditions: unchanged})
}

// isUnderWay reports whether the attacher may still publish a volume. Once it has tried the detach, it does not.
func isUnderWay(va *storagev1.VolumeAttachment) bool {
	if va.Status.Attached {
		return false
	}

	awaitsDetach := hasAttacherFinalizer(va) && va.Status.DetachError == nil
	return va.DeletionTimestamp == nil || awaitsDetach
}
