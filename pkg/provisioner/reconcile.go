package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"
)

const (
	// clockSkew is how far the API server's clock may be ahead of ours.
	clockSkew = 5 * time.Second
	// slowProvision is the delay of the Provisioning event. A faster call reports only its result.
	slowProvision = time.Second
)

// reconcileClaim gives the claim with that UID a PersistentVolume.
func (ctrl *ProvisionController) reconcileClaim(ctx context.Context, key string) (err error) {
	uid := types.UID(key)
	defer func() {
		if err != nil {
			ctrl.recordError(uid, err)
		}
	}()

	claim := ctrl.cachedClaim(uid)

	// A volume that may already exist comes first, whatever has happened to its claim.
	if op := ctrl.claimRecords.get(uid).operation; op.phase != idle {
		return ctrl.resume(ctx, op, claim)
	}

	if claim == nil {
		ctrl.forgetClaim(uid)
		return nil
	}

	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("claim", klog.KObj(claim)))
	if claim.Spec.VolumeName != "" {
		return ctrl.reportMissingPV(ctx, claim)
	}

	class, err := ctrl.classToProvision(ctx, claim)
	if class == nil || err != nil {
		return err
	}

	exists, err := ctrl.hasPV(ctx, claim)
	if exists || err != nil {
		return err
	}

	if err := ctrl.checkVolumeMode(ctx, claim); err != nil {
		return ctrl.reportFailure(claim, infeasibleError{err})
	}

	// The previous leader may have provisioned an older claim that a stale cache still shows as
	// unbound. Provisioning again could find a volume that its user has retained, and delete it.
	if !claim.CreationTimestamp.After(ctrl.startedAt.Add(clockSkew)) {
		live, err := ctrl.liveClaim(ctx, claim)
		if err != nil {
			return err
		}
		if live == nil || live.Spec.VolumeName != "" {
			klog.FromContext(ctx).V(4).Info("Not provisioning, because the claim is already bound or deleted")
			return nil
		}
	}

	return ctrl.provision(ctx, claim, class, false)
}

// provision calls the provisioner and saves the PersistentVolume. class is nil only if the
// operation is resumed and the class was deleted.
func (ctrl *ProvisionController) provision(ctx context.Context, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, abandoned bool) error {
	// While Nodes are not cached, the claim's selected node would seem to be deleted.
	if !abandoned && !allSynced(ctrl.provisionerSynced...) {
		return ctrl.reportFailure(claim, errors.New("the topology is unknown because Nodes and CSINodes have not been listed yet: allow list and watch of nodes and csinodes"))
	}

	// After a panic the volume may exist, and the claim may be deleted before the retry.
	panicked := true
	defer func() {
		if panicked {
			ctrl.ensureOperation(claim, fromThisLeader)
		}
	}()

	options := VolumeOptions{
		PVName: ctrl.pvName(claim), PVC: claim, StorageClass: class, SelectedNode: SelectedNode(claim), Abandoned: abandoned,
		PersistentVolumeReclaimPolicy: policyOf(cmp.Or(class, ctrl.lastClass(claim))),
		Since:                         cmp.Or(ctrl.claimQueue.keys.get(string(claim.UID)).queuedAt, ctrl.clock.Now()),
	}
	if class != nil {
		options.Parameters = class.Parameters
	}

	start := ctrl.clock.Now()
	pv, state, err := ctrl.callProvision(ctx, options)
	switch {
	case err != nil:
		err = ctrl.handleFailure(ctx, options, state, err)
	case pv != nil:
		ctrl.countProvisioned(claim, ctrl.clock.Since(start))

		// The operation lasts until the PersistentVolume is saved. Otherwise a failure to save would
		// leak the volume.
		ctrl.setPhase(claim, unsaved, ctrl.completePV(pv, options))
		err = ctrl.save(ctx, claim)
	case abandoned && state == ProvisioningFinished:
		ctrl.endOperation(claim.UID) // there is no volume
	default:
		err = ctrl.handleFailure(ctx, options, ProvisioningInBackground, errors.New("the provisioner returned neither a PersistentVolume nor an error"))
	}

	panicked = false
	return err
}

// policyOf returns the reclaim policy of a class. A class that is nil, because it was deleted, may
// have had Retain, and assuming Delete would cost its data.
func policyOf(class *storagev1.StorageClass) v1.PersistentVolumeReclaimPolicy {
	if class == nil {
		return v1.PersistentVolumeReclaimRetain
	}
	return ptr.Deref(class.ReclaimPolicy, v1.PersistentVolumeReclaimDelete)
}

// classToProvision returns the claim's class if this process should provision the claim now, and
// otherwise nil.
func (ctrl *ProvisionController) classToProvision(ctx context.Context, claim *v1.PersistentVolumeClaim) (*storagev1.StorageClass, error) {
	if !ctrl.rules.ourClaim(claim) || claim.DeletionTimestamp != nil {
		return nil, nil
	}

	mine, err := ctrl.acquireClaim(ctx, claim)
	if err != nil {
		return nil, err
	}
	if !mine {
		klog.FromContext(ctx).V(4).Info("Not provisioning, because the claim is not assigned to this process")
		return nil, nil
	}

	r := ctrl.claimRecords.get(claim.UID)
	if !ctrl.retryForever && r.provisionFailures >= max(ctrl.threshold, 1) {
		klog.FromContext(ctx).V(2).Info("Giving up on a claim that has failed too often", "failures", r.provisionFailures)
		return nil, nil
	}

	class := ctrl.cachedClass(claim)
	if class == nil && !ctrl.rules.before(5) {
		return nil, ctrl.reportFailure(claim, fmt.Errorf("StorageClass %q does not exist: create it, or name another in a new claim", ClassName(claim)))
	}
	if !ctrl.rules.mayProvision(claim, class) {
		klog.FromContext(ctx).V(4).Info("Not provisioning, because the claim has no selected node yet, or its class is not ours")
		return nil, nil
	}

	// A request that was refused as infeasible would only be refused again.
	if r.infeasible != nil {
		if remaining := r.infeasible.until.Sub(ctrl.clock.Now()); remaining > 0 && r.infeasible.matches(claim, class) {
			return nil, &requeueError{reason: "the claim was refused, and neither it nor its class has changed", after: remaining}
		}
		ctrl.forgetInfeasible(claim.UID)
	}
	return class, nil
}

// acquireClaim reports whether the claim belongs to this process. If it may become ours later, the
// error requeues it, so that it does not occupy a worker.
func (ctrl *ProvisionController) acquireClaim(ctx context.Context, claim *v1.PersistentVolumeClaim) (bool, error) {
	switch q := ctrl.provisioner.(type) {
	case Sharer:
		mine, again, err := q.Share(ctx, claim)
		if err == nil && !mine && again > 0 {
			err = &requeueError{reason: "the claim may become ours", after: again}
		}
		if apierrors.IsForbidden(err) {
			// This lasts until the permission is granted, and no other process may acquire the claim.
			ctrl.reportOnce(claim, v1.EventTypeWarning, ReasonProvisioningFailed, err.Error())
		}
		return mine, err
	case Qualifier:
		return q.ShouldProvision(ctx, claim), nil
	default:
		return true, nil
	}
}

// ownsClaim reports whether the claim already belongs to this process. Unlike acquireClaim, it does
// not try to get the claim.
func (ctrl *ProvisionController) ownsClaim(ctx context.Context, claim *v1.PersistentVolumeClaim) bool {
	switch q := ctrl.provisioner.(type) {
	case Sharer:
		return q.Owns(claim)
	case Qualifier:
		return q.ShouldProvision(ctx, claim)
	default:
		return true
	}
}

// hasPV reports whether the claim already has a PersistentVolume. The cache may be stale, so one
// that this process has saved counts until the claim is seen bound.
func (ctrl *ProvisionController) hasPV(ctx context.Context, claim *v1.PersistentVolumeClaim) (bool, error) {
	if pv, err := ctrl.volumes.Get(ctrl.volumeName(claim)); err == nil {
		return true, ctrl.reportUnbindable(claim, pv)
	}

	saved := ctrl.claimRecords.get(claim.UID).savedAs
	if saved == "" {
		return false, nil
	}

	// We have saved a PersistentVolume that the cache does not show. Provision again only if the API
	// server confirms that it is gone and that the claim is still unbound.
	live, err := ctrl.liveClaim(ctx, claim)
	if err != nil || live == nil || live.Spec.VolumeName != "" {
		return true, err
	}
	pv, err := ctrl.livePV(ctx, saved)
	if err != nil || pv != nil {
		return true, err
	}

	ctrl.forgetSaved(claim.UID)
	return false, nil
}

// checkVolumeMode refuses block volumes that the provisioner does not support.
func (ctrl *ProvisionController) checkVolumeMode(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	if ptr.Deref(claim.Spec.VolumeMode, "") != v1.PersistentVolumeBlock {
		return nil
	}
	if b, ok := ctrl.provisioner.(BlockProvisioner); !ok || !b.SupportsBlock(ctx) {
		return fmt.Errorf("%s does not support block volume provisioning", ctrl.name)
	}
	return nil
}

// pvName is the name of a claim's PersistentVolume. A resumed operation keeps its original name.
func (ctrl *ProvisionController) pvName(claim *v1.PersistentVolumeClaim) string {
	if durable, ok := ctrl.provisioner.(DurableProvisioner); ok {
		if name := durable.BegunAs(claim.UID); name != "" {
			return name
		}
	}
	return ctrl.volumeName(claim)
}

// callProvision calls ProvisionExt or Provision, and emits an event if the call is slow.
func (ctrl *ProvisionController) callProvision(ctx context.Context, options VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
	slow := time.AfterFunc(slowProvision, func() {
		claim := options.PVC
		ctrl.recorder.Eventf(claim, v1.EventTypeNormal, ReasonProvisioning, "External provisioner is provisioning volume for claim %q", claim.Namespace+"/"+claim.Name)
	})
	defer slow.Stop()

	if stateful, ok := ctrl.provisioner.(StatefulProvisioner); ok {
		return stateful.ProvisionExt(ctx, options)
	}
	pv, err := ctrl.provisioner.Provision(options)
	return pv, ProvisioningFinished, err
}

// completePV fills in the fields that are the same for all provisioners.
func (ctrl *ProvisionController) completePV(pv *v1.PersistentVolume, options VolumeOptions) *v1.PersistentVolume {
	claim := options.PVC
	class := options.StorageClass

	pv = pv.DeepCopy()
	pv.Name = options.PVName
	pv.Spec.ClaimRef = &v1.ObjectReference{
		Kind: "PersistentVolumeClaim", APIVersion: v1.SchemeGroupVersion.String(),
		Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID, ResourceVersion: claim.ResourceVersion,
	}
	pv.Spec.StorageClassName = cmp.Or(ClassName(claim), pv.Spec.StorageClassName)

	// The class may have been deleted, or may belong to another provisioner by now.
	names := []string{pv.Annotations[AnnotationProvisionedBy], StorageProvisioner(claim), ctrl.name}
	if class != nil {
		names = slices.Insert(names, 0, class.Provisioner)
	}
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, AnnotationProvisionedBy, names[slices.IndexFunc(names, ctrl.rules.ours)])

	if ctrl.rules.before(6) {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, annotationStorageClass, ClassName(claim))
	}
	return pv
}
