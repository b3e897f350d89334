package csiprovisioner

import (
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// Capacity is a driver with GET_CAPACITY.
type Capacity interface {
	GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error)
}

// HasCapacity asks the driver whether the claim's volume fits in a topology segment, with the
// parameters and capabilities that CreateVolume would get. Like external-provisioner, it ignores
// the maximum volume size. An error comes from the driver, or means that the
// request is invalid everywhere.
func (p *Provisioner) HasCapacity(ctx context.Context, driver Capacity, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, at *csi.Topology) (bool, error) {
	class, _, err := p.migration.class(ctx, class)
	if err != nil {
		return false, err
	}

	size, err := requestedBytes(claim)
	if err != nil {
		return false, err
	}

	parameters, err := driverParameters(class.Name, class.Parameters)
	if err != nil {
		return false, err
	}
	if p.sendsNames(parameters) {
		addNames(parameters, claim, p.cfg.VolumeName(claim))
	}

	fs, err := fsType(class.Name, class.Parameters, p.cfg.DefaultFSType)
	if err != nil {
		return false, err
	}
	capabilities, err := volumeCapabilities(claim, fs, class.MountOptions, p.cfg.Capabilities().SingleNodeMultiWriter)
	if err != nil {
		return false, err
	}

	bounded, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	capacity, err := driver.GetCapacity(bounded, &csi.GetCapacityRequest{VolumeCapabilities: capabilities, Parameters: parameters, AccessibleTopology: at})
	if err != nil {
		return false, fmt.Errorf("getting the driver's capacity: %w", err)
	}

	return size <= capacity.GetAvailableCapacity(), nil
}
