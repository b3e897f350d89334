package source

import (
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkSourceClaim checks the claim that is to be cloned.
func checkSourceClaim(claim, src *v1.PersistentVolumeClaim) error {
	name := key{Claim, src.Namespace, src.Name}
	switch {
	case src.DeletionTimestamp != nil:
		return &Refused{
			What: fmt.Sprintf("%s is being deleted", name),
			Do:   "delete this claim, which may be blocking that deletion, and recreate it with another data source",
		}
	case claim.Spec.StorageClassName == nil:
		return &Refused{
			What: fmt.Sprintf("the claim has no spec.storageClassName, without which %s cannot be cloned", name),
			Do:   "recreate the claim with one",
		}
	case src.Spec.StorageClassName == nil:
		return &Refused{
			What: fmt.Sprintf("%s has no spec.storageClassName, without which it cannot be cloned", name),
			Do:   "recreate the claim with another data source",
		}
	case src.Status.Phase == v1.ClaimLost:
		return &Refused{
			What: fmt.Sprintf("%s has lost its PersistentVolume %s", name, src.Spec.VolumeName),
			Do:   "recreate the claim with another data source",
		}
	case src.Status.Phase != v1.ClaimBound || src.Spec.VolumeName == "":
		return fmt.Errorf("%s is not bound yet; see its events", name)
	}
	if err := checkSize(claim, sizeOf(src), name); err != nil {
		return err
	}
	if from, to := modeOf(src.Spec.VolumeMode), modeOf(claim.Spec.VolumeMode); from != to {
		return &Refused{
			What: fmt.Sprintf("the claim's volumeMode is %s, and that of %s is %s", to, name, from),
			Do:   fmt.Sprintf("recreate the claim with volumeMode %s", from),
		}
	}
	return nil
}

// sizeOf returns the size of a claim's volume in bytes. The request may be larger, if an expansion is pending.
func sizeOf(claim *v1.PersistentVolumeClaim) int64 {
	size, ok := claim.Status.Capacity[v1.ResourceStorage]
	if !ok {
		size = claim.Spec.Resources.Requests[v1.ResourceStorage]
	}
	return size.Value()
}

// checkSize refuses a claim that requests less than its data source needs, in bytes.
func checkSize(claim *v1.PersistentVolumeClaim, needed int64, source key) error {
	size := claim.Spec.Resources.Requests[v1.ResourceStorage]
	if size.Value() >= needed {
		return nil
	}
	requests, neededSources := volume.SizeTexts(size.Value(), needed)
	return &Refused{
		What: fmt.Sprintf("the claim requests %s, and %s needs %s", requests, source, neededSources),
		Do:   fmt.Sprintf("recreate the claim with spec.resources.requests.storage of at least %s", volume.SizeText(needed)),
	}
}

// checkSourceVolume checks the volume of the claim that is to be cloned, and returns its handle. The volume
// must refer back to the claim, because any user can set spec.volumeName.
func checkSourceVolume(src *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, provisioner string) (string, error) {
	name := key{Claim, src.Namespace, src.Name}
	if pv.Spec.CSI == nil || pv.Spec.CSI.Driver != provisioner {
		driver := "no CSI driver"
		if pv.Spec.CSI != nil {
			driver = "the CSI driver " + pv.Spec.CSI.Driver
		}
		return "", &Refused{
			What: fmt.Sprintf("PersistentVolume %s of %s belongs to %s, but the claim has a StorageClass of %s", pv.Name, name, driver, provisioner),
			Do:   "recreate the claim with a StorageClass of the source's driver, or with another data source",
		}
	}
	ref := pv.Spec.ClaimRef
	if ref == nil || ref.Namespace != src.Namespace || ref.Name != src.Name || ref.UID != src.UID {
		return "", &Refused{
			What: fmt.Sprintf("PersistentVolume %s is not bound to %s, whose spec.volumeName names it", pv.Name, name),
			Do:   "recreate the claim with another data source",
		}
	}
	if pv.Status.Phase != v1.VolumeBound {
		return "", fmt.Errorf("PersistentVolume %s of %s is %s and not Bound yet; see the events of both", pv.Name, name, pv.Status.Phase)
	}
	if pv.Spec.CSI.VolumeHandle == "" {
		return "", fmt.Errorf("PersistentVolume %s of %s has no volumeHandle", pv.Name, name)
	}
	return pv.Spec.CSI.VolumeHandle, nil
}
