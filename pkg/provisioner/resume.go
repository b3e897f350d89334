package provisioner

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// loadOperations queues the operations that the previous leader has left. It retries until they can
// be read.
func (ctrl *ProvisionController) loadOperations(ctx context.Context) {
	durable, ok := ctrl.provisioner.(DurableProvisioner)
	if !ok {
		return
	}

	begun, err := durable.Begun(ctx, ctrl.inherit)
	for failures := 1; err != nil && ctx.Err() == nil; failures++ {
		err = fmt.Errorf("loading unfinished operations: %w; nothing is provisioned or deleted until this succeeds", err)
		delay := min(ctrl.retryDelay(failures), defaultRetry)
		klog.FromContext(ctx).Error(err, "Failed, trying again", "failures", failures, "after", delay)
		ctrl.reportNotStarted(ctx, err.Error())
		runner.Sleep(ctx, ctrl.clock, delay)
		begun, err = durable.Begun(ctx, ctrl.inherit)
	}

	// No event handler was there to forget the objects that were deleted in the meantime.
	ctrl.reported.ForgetFunc(func(types.UID, string) bool { return true })

	for _, claim := range begun {
		ctrl.inherit(claim)
	}
}

// inherit takes over and queues an operation of the previous leader. It keeps the claim's backoff,
// because the provisioner hands over again, after each attempt, an operation that it cannot forget yet.
func (ctrl *ProvisionController) inherit(claim *v1.PersistentVolumeClaim) {
	ctrl.ensureOperation(claim, fromEarlierLeader)
	ctrl.claimQueue.Add(string(claim.UID))
}

// resume continues an operation. claim is nil if it is not in the cache.
func (ctrl *ProvisionController) resume(ctx context.Context, op operation, claim *v1.PersistentVolumeClaim) error {
	last := op.claim
	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("claim", klog.KObj(last)))

	if op.inherited && op.phase != unsaved {
		// The previous leader may have saved the PersistentVolume, and may have seen claims that our
		// cache does not have yet.
		if claim == nil {
			var err error
			claim, err = ctrl.liveClaim(ctx, last)
			if err != nil {
				return err
			}
		}

		saved, err := ctrl.alreadySaved(ctx, op, claim)
		if saved || err != nil {
			return err
		}
	}

	// The volume of an abandoned claim is requested only in order to delete it. A late call of the
	// previous leader could then create it again, and nothing would know of it.
	abandoned := isAbandoned(claim, ctrl.pvName(last))
	if late := ctrl.lateCallWindow(); op.inherited && abandoned && late > 0 {
		return waitForLateCalls(late)
	}

	if claim == nil {
		claim = last
	}
	if op.phase == unsaved {
		return ctrl.save(ctx, claim)
	}

	class := ctrl.cachedClass(claim)
	if !abandoned && class != nil && !ctrl.rules.mayProvision(claim, class) {
		// Selecting a node or deleting the claim queues it again.
		klog.FromContext(ctx).V(4).Info("Not repeating the call, because the claim has no selected node, or its class is not ours")
		return nil
	}
	return ctrl.provision(ctx, claim, class, abandoned)
}

// alreadySaved finishes an inherited operation whose PersistentVolume exists, or whose claim is
// bound to it.
//
// The volume handle is unknown, because the operation was recorded before the call. But a driver
// has one volume for each name, so a PersistentVolume that we provisioned under this name for this
// claim refers to it. For any other, the call is repeated and save compares the handles.
func (ctrl *ProvisionController) alreadySaved(ctx context.Context, op operation, claim *v1.PersistentVolumeClaim) (bool, error) {
	last := op.claim
	name := ctrl.pvName(op.claim)

	seen := op.phase == awaitingLateCalls
	goneOrBound := claim == nil || claim.Spec.VolumeName != ""
	if seen && goneOrBound {
		// A user may since have rebound the PersistentVolume, or deleted it and kept the volume.
		// Repeating the call would find that volume and delete it.
		return true, ctrl.finish(last, name)
	}

	pv, err := ctrl.livePV(ctx, name)
	if err != nil {
		return false, err
	}

	saved := claim != nil && claim.Spec.VolumeName == name
	if pv != nil {
		// A PersistentVolume that a user or another provisioner created under this name does not
		// prove that our volume has one.
		saved = seen || ctrl.provisionedFor(pv, last)
	}
	if !saved {
		return false, nil
	}
	return true, ctrl.finish(last, name)
}

// provisionedFor reports whether we provisioned a PersistentVolume for this claim.
func (ctrl *ProvisionController) provisionedFor(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim) bool {
	return claimedBy(pv, claim) && ctrl.rules.ours(pv.Annotations[AnnotationProvisionedBy]) &&
		(pv.Spec.CSI == nil || ctrl.rules.ours(pv.Spec.CSI.Driver))
}

// lateCallWindow returns how much longer a call of the previous leader can take effect, and so
// recreate a deleted volume.
func (ctrl *ProvisionController) lateCallWindow() time.Duration {
	if l, ok := ctrl.provisioner.(LateCaller); ok {
		return l.LateFor()
	}
	return ctrl.timeout - ctrl.clock.Since(ctrl.startedAt)
}

func waitForLateCalls(late time.Duration) error {
	return &requeueError{reason: "waiting for calls of the previous leader, which could recreate the volume after its deletion", after: late}
}

// waitForInherited keeps a PersistentVolume and its volume while its claim has an operation of the
// previous leader. A late call could recreate a deleted volume, and without the PersistentVolume
// the operation could not tell that it has succeeded.
func (ctrl *ProvisionController) waitForInherited(pv *v1.PersistentVolume) error {
	if ref := pv.Spec.ClaimRef; ref != nil && ctrl.claimRecords.get(ref.UID).inherited {
		return &requeueError{reason: "the previous leader's operation for the claim has not ended yet", after: max(ctrl.lateCallWindow(), 0) + time.Second}
	}
	return nil
}
