package csidriver

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// ControllerExpandVolume accepts any ID, because the benchmarks create most PersistentVolumes without a call.
func (c controller) ControllerExpandVolume(_ context.Context, request *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	d, id := c.driver, request.GetVolumeId()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cfg.Expansion == csi.PluginCapability_VolumeExpansion_OFFLINE && d.published[id] {
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is published", id)
	}
	d.volumes[id] = max(d.volumes[id], request.GetCapacityRange().GetRequiredBytes())
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: d.volumes[id]}, nil
}

func (c controller) CreateSnapshot(_ context.Context, request *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	d, id, source := c.driver, "snap-"+request.GetName(), request.GetSourceVolumeId()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.snapshots[id] == nil {
		d.snapshots[id] = &csi.Snapshot{SnapshotId: id, SourceVolumeId: source, SizeBytes: d.volumes[source], CreationTime: timestamppb.Now(), ReadyToUse: true}
	}
	return &csi.CreateSnapshotResponse{Snapshot: d.snapshots[id]}, nil
}

func (c controller) DeleteSnapshot(_ context.Context, request *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	c.driver.change(func() { delete(c.driver.snapshots, request.GetSnapshotId()) })
	return &csi.DeleteSnapshotResponse{}, nil
}

// Size returns the bytes of a volume, or 0 if there is none with that ID.
func (d *Driver) Size(id string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.volumes[id]
}

// Snapshots returns how many snapshots exist.
func (d *Driver) Snapshots() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.snapshots)
}
