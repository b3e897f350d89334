package provisioner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// AnnotationClaimed marks a PersistentVolume that has had a claim in this cluster. Its value is the
// PersistentVolume's creationTimestamp, so it is not valid on a copy that is restored from a
// backup.
const AnnotationClaimed = "ha-sidecar.io/claimed"

// claimedTolerance is how far the value may differ from the creationTimestamp, which the API server
// sets by its own clock.
const claimedTolerance = 5 * time.Second

func claimedValue(created time.Time) string { return created.UTC().Format(time.RFC3339) }

// claimedHere reports whether a PersistentVolume has a valid AnnotationClaimed.
func claimedHere(pv *v1.PersistentVolume) bool {
	at, err := time.Parse(time.RFC3339, pv.Annotations[AnnotationClaimed])
	return err == nil && at.Sub(pv.CreationTimestamp.Time).Abs() <= claimedTolerance
}

// disclaimed reports whether a user has set AnnotationClaimed to a value that means no.
func disclaimed(pv *v1.PersistentVolume) bool {
	return slices.Contains([]string{"false", "no", "0", "off"}, strings.ToLower(strings.TrimSpace(pv.Annotations[AnnotationClaimed])))
}

// restored reports whether a Released PersistentVolume may come from a backup.
// kube-controller-manager releases a restored one because no claim has the UID in claimRef,
// although no claim was deleted.
func (ctrl *ProvisionController) restored(pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	if ref == nil || ref.UID == "" {
		return false
	}
	if ctrl.csiVolume(pv) == nil || claimedHere(pv) {
		return false
	}

	// Without a valid annotation, only having seen it Bound proves that it had a claim here.
	return disclaimed(pv) || !ctrl.volumeRecords.get(pv.UID).claimed
}

// lacksClaimed reports whether a bound PersistentVolume needs AnnotationClaimed, for example
// because another program created it.
func (ctrl *ProvisionController) lacksClaimed(pv *v1.PersistentVolume) bool {
	return pv.Status.Phase == v1.VolumeBound && !claimedHere(pv) && !disclaimed(pv) && ctrl.rules.ourVolume(pv) && ctrl.csiVolume(pv) != nil
}

// rememberClaimed reports whether a bound PersistentVolume lacks AnnotationClaimed. If so, it records
// that the PersistentVolume was bound, in case the claim is deleted before the annotation is written.
// A standby calls it too, for claims that are deleted during an upgrade from a version without the
// annotation.
func (ctrl *ProvisionController) rememberClaimed(pv *v1.PersistentVolume) bool {
	lacks := ctrl.lacksClaimed(pv)
	if lacks {
		ctrl.volumeRecords.update(pv.UID, func(r *volumeRecord) { r.claimed = true })
	}
	return lacks
}

// correctClaimed sets AnnotationClaimed on a PersistentVolume that was just saved, if the
// clock of the API server differs from ours.
func (ctrl *ProvisionController) correctClaimed(ctx context.Context, pv *v1.PersistentVolume) {
	if ctrl.csiVolume(pv) == nil || claimedHere(pv) {
		return
	}
	if err := ctrl.patchPV(ctx, pv, withClaimed); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot set the annotation; will retry once the PersistentVolume is bound", "annotation", AnnotationClaimed)
	}
}

// withClaimed is the patch that sets AnnotationClaimed.
func withClaimed(pv *v1.PersistentVolume) []kube.PatchOp {
	value := claimedValue(pv.CreationTimestamp.Time)
	if len(pv.Annotations) == 0 {
		const path = "/metadata/annotations"
		return []kube.PatchOp{kube.Test(path, nil), kube.Add(path, map[string]string{AnnotationClaimed: value})}
	}
	return []kube.PatchOp{kube.Add(kube.AnnotationPath(AnnotationClaimed), value)}
}

// keepRestored refuses to delete a volume that may come from a backup. It uses only the cache,
// because hundreds of PersistentVolumes may wait days for their claims.
func (ctrl *ProvisionController) keepRestored(pv *v1.PersistentVolume) error {
	if claims := ctrl.claimsByVolume(pv.Name); len(claims) > 0 {
		return ctrl.refuseDeletion(pv, claimedMessage(pv, claims[0], "delete the claim, and an event then says how"))
	}

	return ctrl.refuseDeletion(pv, fmt.Sprintf("The volume is not deleted: PersistentVolume %s is Released, but no claim of this cluster is known to have had it, so it may come from a backup. "+
		"To use the volume, create the claim in its spec.claimRef with spec.volumeName %[1]s; an event then says how to bind the two. "+
		"To remove only the PersistentVolume, set its persistentVolumeReclaimPolicy to Retain and delete it. "+
		"To have the volume deleted with its data, run kubectl annotate --overwrite pv %[1]s %[2]s=%[3]s",
		pv.Name, AnnotationClaimed, claimedValue(pv.CreationTimestamp.Time)))
}
