package provisioner

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	v1 "k8s.io/api/core/v1"
	k8slabels "k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/internal/unbound"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkDetached returns an *InUseError while a volume may be attached. CSI forbids deleting a
// published volume.
func (ctrl *ProvisionController) checkDetached(pv *v1.PersistentVolume) error {
	if !ctrl.guardAttached {
		return nil
	}

	// An empty cache would make every volume look detached.
	if !ctrl.attachmentInformer.HasSynced() {
		return errors.New("VolumeAttachments have not been listed yet, so the volume may still be attached: allow list and watch of volumeattachments")
	}

	// A VolumeAttachment can name any PersistentVolume of the volume, or have the volume inline.
	sources := []string{pv.Name}
	src := ctrl.csiVolume(pv)
	if src != nil {
		for _, other := range ctrl.volumesByHandle(csiName(src)) {
			sources = append(sources, other.Name)
		}
		slices.Sort(sources)
		sources = append(slices.Compact(sources), csiName(src))
	}

	for _, source := range sources {
		if found := ctrl.attachmentsBySource(source); len(found) > 0 {
			return &InUseError{Reason: fmt.Sprintf("VolumeAttachment %s attaches it to node %s", found[0].Name, found[0].Spec.NodeName)}
		}
	}

	// A volume can be attached without a VolumeAttachment, for example after a call with an unknown
	// outcome.
	if ctrl.maybeAttached != nil && src != nil && ctrl.maybeAttached(volume.Handle(src.VolumeHandle)) {
		return &InUseError{Reason: "it may still be attached to a node"}
	}
	return nil
}

// markedForReuse reports whether a user has removed claimRef or its UID, so that another claim can
// have the volume. kube-controller-manager is about to make the PersistentVolume Available. A
// volume that is not CSI is deleted anyway, as in sig-storage-lib-external-provisioner.
func (ctrl *ProvisionController) markedForReuse(pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	unreserved := ref == nil || ref.UID == ""
	return unreserved && ctrl.csiVolume(pv) != nil
}

// checkUnclaimed refuses the deletion while a claim is bound to the PersistentVolume or names it.
func (ctrl *ProvisionController) checkUnclaimed(ctx context.Context, pv *v1.PersistentVolume) error {
	claim, err := ctrl.claimOf(ctx, pv)
	if err != nil || claim == nil {
		return err
	}
	return ctrl.refuseDeletion(pv, claimedMessage(pv, claim, "delete the claim"))
}

// checkNotReused refuses to delete a volume that is named after its claim while a claim of that name
// exists, or has left a volume to keep. The driver may have given that claim the same volume under
// another ID.
func (ctrl *ProvisionController) checkNotReused(ctx context.Context, pv *v1.PersistentVolume) error {
	if !ctrl.namedAfterClaim(pv) {
		return nil
	}

	ref := pv.Spec.ClaimRef
	why := "which exists and may use the same volume"
	claim, err := ctrl.liveClaimByName(ctx, ref.Namespace, ref.Name)
	if err != nil {
		return err
	}

	// The claim is gone, but another claim of that name may have left data in the volume.
	if claim == nil {
		other := ctrl.keptNamesake(pv)
		if other == nil {
			return nil
		}
		why = fmt.Sprintf("whose PersistentVolume %s is %s and may refer to the same volume", other.Name, stateOf(other))
	}

	return ctrl.refuseDeletion(pv, fmt.Sprintf("The volume is not deleted: its ID contains the name of the claim in its spec.claimRef, %s. "+
		"To keep the data, set persistentVolumeReclaimPolicy to Retain and delete PersistentVolume %s. "+
		`To delete the data, run kubectl patch pv %[2]s -p '{"spec":{"claimRef":{"name":"deleted-claim"}}}'`, why, pv.Name))
}

// checkNamesFilledIn refuses to delete a volume whose ID still has a placeholder for a name. The driver did not get the
// names, and so gave all claims of the class one directory. Deleting one of them would delete the data of all.
func (ctrl *ProvisionController) checkNamesFilledIn(pv *v1.PersistentVolume) error {
	src := ctrl.csiVolume(pv)
	if src == nil || !unfilledName.MatchString(src.VolumeHandle) {
		return nil
	}

	return ctrl.refuseDeletion(pv, fmt.Sprintf("The volume is not deleted: its ID has the placeholder %s instead of a name, so other claims may share its directory. "+
		"Set persistentVolumeReclaimPolicy to Retain and delete PersistentVolume %s. "+
		"Remove the directory at the storage system once no PersistentVolume has that placeholder", unfilledName.FindString(src.VolumeHandle), pv.Name))
}

// unfilledName matches the placeholders that the NFS and SMB drivers leave in a volume's ID if they get no names.
var unfilledName = regexp.MustCompile(`\$\{pvc?\.metadata\.name(space)?\}`)

// namedAfterClaim reports whether the ID of a volume contains the name in its claimRef.
func (ctrl *ProvisionController) namedAfterClaim(pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	src := ctrl.csiVolume(pv)
	return ref != nil && src != nil && unbound.Volume{Name: pv.Name, ID: src.VolumeHandle}.IDContains(ref.Name)
}

// keptNamesake returns another of our PersistentVolumes that is named after the same claim and is not
// due for deletion, or nil. It returns the first by name, so that the event's text does not change.
func (ctrl *ProvisionController) keptNamesake(pv *v1.PersistentVolume) (first *v1.PersistentVolume) {
	pvs, _ := ctrl.volumes.List(k8slabels.Everything()) // listers do not fail
	for _, other := range pvs {
		ref := other.Spec.ClaimRef
		if ref == nil || ref.Namespace != pv.Spec.ClaimRef.Namespace || ref.Name != pv.Spec.ClaimRef.Name || other.UID == pv.UID {
			continue
		}

		kept := ctrl.rules.ourVolume(other) && ctrl.namedAfterClaim(other) && !ctrl.rules.shouldDelete(other)
		sortsFirst := first == nil || other.Name < first.Name
		if kept && sortsFirst {
			first = other
		}
	}
	return first
}

// claimOf returns the claim that is bound to a PersistentVolume or names it in spec.volumeName, or
// nil. The name is enough, because objects that were recreated from manifests have an old UID in
// claimRef.
//
// The claim in claimRef is always read from the API server. Other claims are found through the
// cache.
func (ctrl *ProvisionController) claimOf(ctx context.Context, pv *v1.PersistentVolume) (*v1.PersistentVolumeClaim, error) {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		ref = &v1.ObjectReference{}
	}

	if ref.Name != "" {
		claim, err := ctrl.liveClaimByName(ctx, ref.Namespace, ref.Name)
		if err != nil {
			return nil, err
		}

		namesVolume := claim != nil && claim.Spec.VolumeName == pv.Name
		awaitsBinding := claim != nil && claim.Spec.VolumeName == "" && claim.UID == ref.UID
		if namesVolume || awaitsBinding {
			return claim, nil
		}
	}

	// A claim of another name can ask for the PersistentVolume too. A user who wrote it expects the data.
	for _, cached := range ctrl.claimsByVolume(pv.Name) {
		if cached.Namespace == ref.Namespace && cached.Name == ref.Name {
			continue // read above
		}

		claim, err := ctrl.liveClaimByName(ctx, cached.Namespace, cached.Name)
		namesVolume := claim != nil && claim.Spec.VolumeName == pv.Name
		if err != nil || namesVolume {
			return claim, err
		}
	}
	return nil, nil
}

// checkOtherPV refuses to delete the volume of pv unless other, which refers to the same volume, is
// due for deletion by us as well. The cache is enough to refuse, but not to permit.
func (ctrl *ProvisionController) checkOtherPV(ctx context.Context, pv, other *v1.PersistentVolume) error {
	if !ctrl.dueForDeletion(ctx, other) {
		return ctrl.keptBy(pv, other, "is "+stateOf(other))
	}

	// The cache may not show yet that a user has retained or rebound the other PersistentVolume.
	live, err := ctrl.livePV(ctx, other.Name)
	if err != nil {
		return err
	}
	if live == nil || live.UID != other.UID {
		return nil
	}

	// The volume holds the data of the other PersistentVolume too, so whatever would keep that one's
	// volume must keep it here.
	if !ctrl.dueForDeletion(ctx, live) {
		return ctrl.keptBy(pv, live, "is "+stateOf(live))
	}
	if ctrl.markedForReuse(live) {
		return ctrl.keptBy(pv, live, "is being made available to another claim")
	}
	if ctrl.restored(live) {
		return ctrl.keptBy(pv, live, "may come from a backup")
	}

	claim, err := ctrl.claimOf(ctx, live)
	if err != nil {
		return err
	}
	if claim != nil {
		return ctrl.keptBy(pv, live, "has a claim")
	}
	return nil
}

// dueForDeletion reports whether this process should delete the volume of a PersistentVolume.
func (ctrl *ProvisionController) dueForDeletion(ctx context.Context, pv *v1.PersistentVolume) bool {
	return ctrl.rules.shouldDelete(pv) && ctrl.ownsVolume(ctx, pv)
}

func stateOf(pv *v1.PersistentVolume) string {
	return fmt.Sprintf("%s with the policy %s", pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy)
}

// keptBy refuses to delete a volume that another PersistentVolume needs.
func (ctrl *ProvisionController) keptBy(pv, other *v1.PersistentVolume, reason string) error {
	return ctrl.refuseDeletion(pv, fmt.Sprintf("The volume is not deleted: PersistentVolume %s refers to the same volume and %s. To give up PersistentVolume %s alone, set its persistentVolumeReclaimPolicy to Retain and delete it", other.Name, reason, pv.Name))
}
