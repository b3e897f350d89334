package csidriver

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestOfflineDriverExpandsOnlyUnpublishedVolumes(t *testing.T) {
	c, ctx := controller{driver: newDriver(Config{Expansion: csi.PluginCapability_VolumeExpansion_OFFLINE})}, t.Context()
	expand := &csi.ControllerExpandVolumeRequest{VolumeId: "a", CapacityRange: &csi.CapacityRange{RequiredBytes: 7}}
	c.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{VolumeId: "a"})
	if _, err := c.ControllerExpandVolume(ctx, expand); status.Code(err) != codes.FailedPrecondition || c.driver.Size("a") != 0 {
		t.Errorf("while published: %d bytes, %v", c.driver.Size("a"), err)
	}
	c.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: "a"})
	if response, err := c.ControllerExpandVolume(ctx, expand); response.GetCapacityBytes() != 7 || c.driver.Size("a") != 7 {
		t.Errorf("after the unpublish: %v, %v", response, err)
	}
}

func TestOneSnapshotForEachName(t *testing.T) {
	c, ctx := memory(0), t.Context()
	var last *csi.CreateSnapshotResponse
	for _, name := range []string{"a", "b", "a"} {
		last, _ = c.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: "v"})
	}
	created := c.driver.Snapshots()
	c.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: last.GetSnapshot().GetSnapshotId()})
	if left := c.driver.Snapshots(); created != 2 || left != 1 {
		t.Errorf("%d snapshots, and %d after a deletion; want 2 and 1", created, left)
	}
}
