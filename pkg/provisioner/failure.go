package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/waiting"
)

// maxFailure limits Pending.LastFailure, in bytes.
const maxFailure = 1 << 10

// handleFailure updates the claim's record after the provisioner has failed, and reports the error.
func (ctrl *ProvisionController) handleFailure(ctx context.Context, options VolumeOptions, state ProvisioningState, err error) error {
	claim := options.PVC
	class := options.StorageClass

	if ignored, ok := errors.AsType[*IgnoredError](err); ok {
		if ctrl.claimRecords.get(claim.UID).phase == idle {
			ctrl.countProvisionFailed(claim)
			klog.FromContext(ctx).Info("The claim is not provisioned", "reason", text.Truncate(ignored.Reason, maxLogged))
			return nil
		}
		// The call did nothing, so the volume of an earlier call may still exist.
		state = ProvisioningNoChange
	}

	// A call that has changed nothing leaves the claim in the phase of the call before it.
	if state != ProvisioningNoChange {
		// There may be less capacity than was published.
		ctrl.onChange(&v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{StorageClassName: ClassName(claim)}})

		switch state {
		case ProvisioningFinished:
			ctrl.endOperation(claim.UID)
		case ProvisioningReschedule:
			// If an earlier call may have created the volume, ending the operation would leak it.
			if durable, ok := ctrl.provisioner.(DurableProvisioner); ok && durable.BegunAs(claim.UID) != "" {
				ctrl.setPhase(claim, uncertain, nil)
			} else {
				ctrl.endOperation(claim.UID)
			}

			if failed := ctrl.reschedule(ctx, claim); failed != nil {
				err = errors.Join(err, failed)
			} else {
				err = waiting.Errorf("%w", err) // The claim now waits for the scheduler.
			}
		default:
			// The state is ProvisioningInBackground or unknown, so the volume may exist. It would leak if the
			// claim were deleted and the call were not repeated.
			ctrl.setPhase(claim, uncertain, nil)
		}
	}

	ctrl.claimRecords.update(claim.UID, func(r *claimRecord) { r.provisionFailures++ })

	if infeasible(err) && class != nil && state == ProvisioningFinished {
		request := &infeasibleRequest{claim: claim, class: class, until: ctrl.clock.Now().Add(ctrl.retryMax)}
		ctrl.claimRecords.update(claim.UID, func(r *claimRecord) { r.infeasible = request })
		err = infeasibleError{fmt.Errorf("%w. Volume provisioning failed with infeasible error. Retries will be delayed", err)}
	}

	err = fmt.Errorf("failed to provision volume with StorageClass %q: %w", ClassName(claim), err)
	if options.Abandoned {
		ctrl.countProvisionFailed(claim)
		return err // no claim waits for the volume, so the error is only logged
	}
	return ctrl.reportFailure(claim, err)
}

// recordError keeps the error of a reconcile for Pending, and reports a missing read permission.
func (ctrl *ProvisionController) recordError(uid types.UID, err error) {
	if claim := ctrl.cachedClaim(uid); claim != nil {
		ctrl.reportForbiddenRead(claim, ReasonProvisioningFailed, err)
	}

	ctrl.claimRecords.update(uid, func(r *claimRecord) {
		if r.phase != idle {
			r.errorCount++
			r.lastError = text.Truncate(err.Error(), maxFailure)
			r.lastErrorAt = ctrl.clock.Now()
		}
	})
}

// infeasibleError marks an error as Infeasible.
type infeasibleError struct{ error }

func (e infeasibleError) Unwrap() error { return e.error }

func (infeasibleError) Infeasible() bool { return true }

// infeasible reports whether an error will recur until an object changes.
func infeasible(err error) bool {
	var i Infeasible
	return errors.As(err, &i) && i.Infeasible()
}

// infeasibleRequest is a request that the provisioner has refused. It is still retried after the
// maximum backoff, because the driver may change too.
type infeasibleRequest struct {
	claim *v1.PersistentVolumeClaim
	class *storagev1.StorageClass
	until time.Time
}

// matches reports whether claim and class would repeat the request. Of a class, only the mount
// options and the topologies can change without a new UID.
func (r *infeasibleRequest) matches(claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	return equality.Semantic.DeepEqual(r.claim.Spec, claim.Spec) && SelectedNode(r.claim) == SelectedNode(claim) &&
		r.class.UID == class.UID && slices.Equal(r.class.MountOptions, class.MountOptions) &&
		equality.Semantic.DeepEqual(r.class.AllowedTopologies, class.AllowedTopologies)
}

func (ctrl *ProvisionController) forgetInfeasible(uid types.UID) {
	ctrl.claimRecords.update(uid, func(r *claimRecord) { r.infeasible = nil })
}

// reschedule removes the selected node from a claim, so that the scheduler selects again. It keeps
// a node that was selected in the meantime.
func (ctrl *ProvisionController) reschedule(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	key := AnnotationSelectedNode
	node, ok := claim.Annotations[key]
	if !ok {
		key = annotationAlphaSelectedNode
		node, ok = claim.Annotations[key]
	}
	if !ok {
		return nil
	}

	path := kube.AnnotationPath(key)
	ctx, cancel := context.WithTimeout(ctx, ctrl.timeout)
	defer cancel()
	claims := ctrl.client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	_, err := kube.JSONPatch(ctx, claims, claim.Name, kube.Test("/metadata/uid", claim.UID), kube.Test(path, node), kube.Remove(path))
	if apierrors.IsForbidden(err) {
		err = ctrl.rescheduleByUpdate(ctx, claim, key, node)
	}

	switch {
	case err == nil:
		klog.FromContext(ctx).Info("Asked the scheduler to select another node", "was", node)
		return nil
	case apierrors.IsNotFound(err), apierrors.IsInvalid(err):
		return nil // the claim is gone, or has another node
	default:
		return fmt.Errorf("removing the selected node %s from claim %s/%s: %w", node, claim.Namespace, claim.Name, withPermissionHint(err, "patch or update of persistentvolumeclaims"))
	}
}

// rescheduleByUpdate is the fallback for external-provisioner's role, which allows update but not
// patch.
func (ctrl *ProvisionController) rescheduleByUpdate(ctx context.Context, claim *v1.PersistentVolumeClaim, key, node string) error {
	return retry.RetryOnConflict(wait.Backoff{Steps: maxWriteAttempts}, func() error {
		live, err := ctrl.liveClaim(ctx, claim)
		if live == nil || live.Annotations[key] != node {
			return err
		}

		delete(live.Annotations, key)
		_, err = ctrl.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Update(ctx, live, metav1.UpdateOptions{})
		return err
	})
}
