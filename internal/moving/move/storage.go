package move

import (
	v1 "k8s.io/api/core/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Storage identifies the volumes that probably live on one storage system, and so fail together.
type Storage struct{ Driver, Class string }

// StorageOf returns the storage of a CSI volume, and zero for any other.
func StorageOf(pv *v1.PersistentVolume) Storage {
	source := kube.CSISource(pv)
	if source == nil {
		return Storage{}
	}
	return Storage{Driver: source.Driver, Class: volumehelpers.GetPersistentVolumeClass(pv)}
}
