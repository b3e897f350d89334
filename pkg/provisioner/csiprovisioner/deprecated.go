package csiprovisioner

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// HasRoom is the former name of HasCapacity.
//
// Deprecated: Use HasCapacity.
func (p *Provisioner) HasRoom(ctx context.Context, driver Capacity, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, at *csi.Topology) (bool, error) {
	return p.HasCapacity(ctx, driver, claim, class, at)
}
