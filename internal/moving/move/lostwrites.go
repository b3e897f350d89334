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
// while that is cut off, or nil. It leaves out the volumes whose StorageClass accepts the loss of those writes.
func (r Reader) FindLocalWrites(pod *v1.Pod) *v1.PersistentVolume {
	if kube.Finished(pod) {
		return nil
	}

	claims := kube.ClaimNames(pod)
	for i := range pod.Spec.Volumes {
		name := pod.Spec.Volumes[i].Name
		pv := r.VolumeOf(r.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: claims[name]}))
		source := kube.CSISource(pv)
		if source == nil || catalog.DriverNamed(source.Driver).Loses == "" || !CanWrite(pod, name) {
			continue
		}

		// A share is written through its server, which a node that is cut off does not reach.
		if !volume.Exclusive(pv) && NamesNetworkFilesystem(pv) {
			continue
		}

		class := r.Class(volumehelpers.GetPersistentVolumeClass(pv))
		if class == nil || class.Annotations[volume.AnnotationAllowLostWrites] != "true" {
			return pv
		}
	}
	return nil
}
