package provisioner

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
)

// AnnotationClaimed on a PersistentVolume says that a claim of this cluster has had it. The
// value is the creationTimestamp of the PersistentVolume. One that is restored from a backup
// is created again, so what the backup says does not hold for it.
const AnnotationClaimed = "ha-sidecar.io/claimed"

// claimedTolerance is how far the value may be from the creationTimestamp, which the API
// server sets by its own clock when it gets the PersistentVolume.
const claimedTolerance = 5 * time.Second

func claimedValue(created time.Time) string { return created.UTC().Format(time.RFC3339) }

// claimedHere reports whether AnnotationClaimed holds for a PersistentVolume.
func claimedHere(pv *v1.PersistentVolume) bool {
	at, err := time.Parse(time.RFC3339, pv.Annotations[AnnotationClaimed])
	return err == nil && at.Sub(pv.CreationTimestamp.Time).Abs() <= claimedTolerance
}

// restored reports whether a Released PersistentVolume may come from a backup: no claim of
// this cluster is known to have had it. kube-controller-manager marks it Released since it
// finds no claim with the UID in claimRef, and no claim was deleted.
func (ctrl *ProvisionController) restored(pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.UID != "" && ctrl.csiVolume(pv) != nil && !claimedHere(pv) && !ctrl.ops.wasClaimed(pv.UID)
}

// lacksClaimed reports whether a PersistentVolume has a claim and not AnnotationClaimed, as
// one that another program made.
func (ctrl *ProvisionController) lacksClaimed(pv *v1.PersistentVolume) bool {
	return pv.Status.Phase == v1.VolumeBound && !claimedHere(pv) && ctrl.rules.ourVolume(pv) && ctrl.csiVolume(pv) != nil
}

// noteClaimed remembers a PersistentVolume that lacksClaimed, since its claim may go before
// the annotation is there. A standby does so too: then what an earlier version made goes with
// its claim while the leader changes.
func (ctrl *ProvisionController) noteClaimed(pv *v1.PersistentVolume) bool {
	lacks := ctrl.lacksClaimed(pv)
	if lacks {
		ctrl.ops.setClaimed(pv.UID)
	}
	return lacks
}

// correctClaimed sets AnnotationClaimed on a PersistentVolume that was just saved, if the
// clock of the API server differs from ours.
func (ctrl *ProvisionController) correctClaimed(ctx context.Context, pv *v1.PersistentVolume) {
	if ctrl.csiVolume(pv) == nil || claimedHere(pv) {
		return
	}
	if err := ctrl.annotateClaimed(ctx, pv); err != nil {
		klog.FromContext(ctx).Error(err, "The annotation is set once the PersistentVolume is bound", "annotation", AnnotationClaimed)
	}
}

// annotateClaimed sets AnnotationClaimed.
func (ctrl *ProvisionController) annotateClaimed(ctx context.Context, pv *v1.PersistentVolume) error {
	return ctrl.changePV(ctx, pv, func(pv *v1.PersistentVolume) []operation6902 {
		const path = "/metadata/annotations"
		value := claimedValue(pv.CreationTimestamp.Time)
		if len(pv.Annotations) == 0 {
			return []operation6902{
				{Op: "test", Path: path, Value: json.RawMessage("null")},
				{Op: "add", Path: path, Value: map[string]string{AnnotationClaimed: value}},
			}
		}
		return []operation6902{{Op: "add", Path: path + "/" + strings.ReplaceAll(AnnotationClaimed, "/", "~1"), Value: value}}
	})
}

// keepRestored refuses to delete the volume of a PersistentVolume that may come from a
// backup. It reads nothing at the server: hundreds may wait for their claims for days.
func (ctrl *ProvisionController) keepRestored(pv *v1.PersistentVolume) error {
	if claims := ctrl.claimsByVolume(pv.Name); len(claims) > 0 {
		return ctrl.refuse(pv, whyKept(pv, claims[0], "delete the claim, and an event then says how"))
	}
	ref := pv.Spec.ClaimRef
	return ctrl.refuse(pv, fmt.Sprintf("The volume is not deleted: PersistentVolume %s is Released, but no claim of this cluster is known to have had it, so it may come from a backup. "+
		"To use the volume, create claim %s/%s with spec.volumeName %[1]s; an event then says how to bind the two. "+
		"To remove only the PersistentVolume, set its persistentVolumeReclaimPolicy to Retain and delete it. "+
		"To have the volume deleted with its data, run kubectl annotate --overwrite pv %[1]s %[4]s=%[5]s",
		pv.Name, ref.Namespace, ref.Name, AnnotationClaimed, claimedValue(pv.CreationTimestamp.Time)))
}
