package move

import (
	"strings"

	v1 "k8s.io/api/core/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Storage identifies the volumes that probably live on one storage system, and so fail together.
type Storage struct {
	Driver, Class string
	// Server is that of an nfs: volume, and empty for any other.
	Server string
}

// MayBeOneSystemWith reports whether one storage system may serve both, whatever their StorageClasses.
func (s Storage) MayBeOneSystemWith(other Storage) bool {
	return s.Driver == other.Driver && s.Server == other.Server
}

// StorageOf returns the storage of a volume, and zero if it has no driver.
func StorageOf(pv *v1.PersistentVolume) Storage {
	source := kube.CSISource(pv)
	if source == nil {
		return Storage{}
	}

	storage := Storage{Driver: source.Driver, Class: volumehelpers.GetPersistentVolumeClass(pv)}
	if pv.Spec.NFS != nil {
		storage.Server = strings.ToLower(pv.Spec.NFS.Server)
	}
	return storage
}
