package move

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// FindLocalWrites returns a volume of a pod whose storage goes on acknowledging writes from a replica on the pod's node
// while that is cut off, or nil.
func (r Reader) FindLocalWrites(pod *v1.Pod) *v1.PersistentVolume {
	return r.findUnacceptedLoss(pod, func(pv *v1.PersistentVolume) bool {
		// A share is written through its server, which a node that is cut off does not reach.
		isShare := !volume.Exclusive(pv) && NamesNetworkFilesystem(pv)
		return catalog.DriverNamed(kube.CSISource(pv).Driver).Loses != "" && !isShare
	})
}

// FindFalseSync returns a volume of a pod whose client would acknowledge a write that a network fence has refused, or nil.
func (r Reader) FindFalseSync(pod *v1.Pod) *v1.PersistentVolume {
	return r.findUnacceptedLoss(pod, func(pv *v1.PersistentVolume) bool {
		source := kube.CSISource(pv)
		return catalog.SyncsFalsely(source.Driver, source.VolumeAttributes)
	})
}

// findUnacceptedLoss returns a CSI volume that a pod can write, that loses writes, and whose StorageClass does not accept that.
func (r Reader) findUnacceptedLoss(pod *v1.Pod, losesWrites func(*v1.PersistentVolume) bool) *v1.PersistentVolume {
	if kube.Finished(pod) {
		return nil
	}

	claims := kube.ClaimNames(pod)
	for i := range pod.Spec.Volumes {
		name := pod.Spec.Volumes[i].Name
		pv := r.VolumeOf(r.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: claims[name]}))
		if kube.CSISource(pv) == nil || !losesWrites(pv) || !CanWrite(pod, name) {
			continue
		}

		class := r.Class(volumehelpers.GetPersistentVolumeClass(pv))
		if class == nil || class.Annotations[volume.AnnotationAllowLostWrites] != "true" {
			return pv
		}
	}
	return nil
}
