package provisioner

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Names of the indexes that we add to shared informers.
const (
	byUID    = "provisioner/uid"
	byVolume = "provisioner/volume"
	byHandle = "provisioner/handle"
)

// claimUID indexes claims by their UID, since one may follow another under its
// name.
func claimUID(claim *v1.PersistentVolumeClaim) []string { return []string{string(claim.UID)} }

// claimVolume indexes claims by the PersistentVolume that they have or ask for.
func claimVolume(claim *v1.PersistentVolumeClaim) []string {
	if claim.Spec.VolumeName == "" {
		return nil
	}
	return []string{claim.Spec.VolumeName}
}

// csiVolume is the CSI volume that a PersistentVolume stands for, also where an
// in-tree plugin made it; nil: it stands for none. Whatever asks who else has a
// volume goes by it.
func (ctrl *ProvisionController) csiVolume(pv *v1.PersistentVolume) *v1.CSIPersistentVolumeSource {
	if pv.Spec.CSI != nil {
		return pv.Spec.CSI
	}
	return ctrl.translate(pv)
}

// volumeHandle indexes PersistentVolumes by their CSI volume.
func (ctrl *ProvisionController) volumeHandle(pv *v1.PersistentVolume) []string {
	if src := ctrl.csiVolume(pv); src != nil {
		return []string{csiName(src)}
	}
	return nil
}

func csiName(src *v1.CSIPersistentVolumeSource) string {
	return string(volume.UniqueName(src.Driver, volume.Handle(src.VolumeHandle)))
}
