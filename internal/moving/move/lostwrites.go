package move

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// FindLocalWrites returns a volume whose storage goes on acknowledging writes from a replica on a node that is cut off,
// or nil. The arguments are the pods and attachments of that node.
func (r Reader) FindLocalWrites(pods []*v1.Pod, attachments []*storagev1.VolumeAttachment) *v1.PersistentVolume {
	for _, pv := range r.writtenVolumes(pods, attachments) {
		// A share is written through its server, which a node that is cut off does not reach.
		isShare := !volume.Exclusive(pv) && NamesNetworkFilesystem(pv)
		losesWrites := catalog.DriverNamed(kube.CSISource(pv).Driver).Loses != "" && !isShare
		if losesWrites && !r.acceptsLostWrites(pv) {
			return pv
		}
	}
	return nil
}

// DescribeLocalWrites says what a power-off may lose of a volume from FindLocalWrites. It returns "" for nil.
func DescribeLocalWrites(pv *v1.PersistentVolume) string {
	if pv == nil {
		return ""
	}
	driver := catalog.DriverNamed(kube.CSISource(pv).Driver)
	return fmt.Sprintf("it may only be cut off, and %s would then lose %s", driver.Title, driver.Loses)
}

// FindFalseSync returns a volume whose client would acknowledge a write that a network fence has refused, or nil. The
// arguments are the pods and attachments of one node.
func (r Reader) FindFalseSync(pods []*v1.Pod, attachments []*storagev1.VolumeAttachment) *v1.PersistentVolume {
	for _, pv := range r.writtenVolumes(pods, attachments) {
		source := kube.CSISource(pv)
		if catalog.SyncsFalsely(source.Driver, source.VolumeAttributes) && !r.acceptsLostWrites(pv) {
			return pv
		}
	}
	return nil
}

func (r Reader) acceptsLostWrites(pv *v1.PersistentVolume) bool {
	class := r.Class(volumehelpers.GetPersistentVolumeClass(pv))
	return class != nil && class.Annotations[volume.AnnotationAllowLostWrites] == "true"
}

// writtenVolumes returns the CSI volumes that a node with these pods and attachments may be writing.
func (r Reader) writtenVolumes(pods []*v1.Pod, attachments []*storagev1.VolumeAttachment) (written []*v1.PersistentVolume) {
	used := sets.New[string]()
	for _, pod := range pods {
		claims := kube.ClaimNames(pod)
		writable := Writable(pod)
		for i := range pod.Spec.Volumes {
			name := pod.Spec.Volumes[i].Name
			pv := r.VolumeOf(r.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: claims[name]}))
			if kube.CSISource(pv) == nil {
				continue
			}

			// A pod that has finished or only reads writes nothing. But it explains the VolumeAttachment, which the next
			// loop would otherwise take for that of a force-deleted writer.
			used.Insert(pv.Name)
			if !kube.Finished(pod) && writable.Has(name) {
				written = append(written, pv)
			}
		}
	}

	// A pod that was deleted by force runs on, and only its attachment is left to show that.
	for _, va := range attachments {
		name := va.Spec.Source.PersistentVolumeName
		if name == nil || used.Has(*name) {
			continue
		}
		if pv := r.Volume(*name); kube.CSISource(pv) != nil {
			written = append(written, pv)
		}
	}
	return written
}
