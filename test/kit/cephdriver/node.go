package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

type node struct {
	csi.UnimplementedNodeServer
	id      string
	volumes backend
	// busy has the IDs of the volumes with a call in progress.
	busy sync.Map
}

func (n *node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.id}, nil
}

func (*node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	stage := &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: []*csi.NodeServiceCapability{{Type: &csi.NodeServiceCapability_Rpc{Rpc: stage}}}}, nil
}

func (n *node) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	return &csi.NodeStageVolumeResponse{}, n.exclusively(r.GetVolumeId(), func() error {
		if _, mounted, err := mounts.At(r.GetStagingTargetPath()); err != nil || mounted {
			return err
		}
		return n.volumes.mount(ctx, r.GetSecrets(), r.GetVolumeId(), r.GetStagingTargetPath())
	})
}

func (n *node) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	return &csi.NodeUnstageVolumeResponse{}, n.exclusively(r.GetVolumeId(), func() error {
		return n.volumes.unmount(r.GetVolumeId(), r.GetStagingTargetPath())
	})
}

func (n *node) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	return &csi.NodePublishVolumeResponse{}, n.exclusively(r.GetVolumeId(), func() error {
		if _, mounted, err := mounts.At(r.GetTargetPath()); err != nil || mounted {
			return err
		}
		if _, staged, err := mounts.At(r.GetStagingTargetPath()); !staged {
			return errors.Join(errors.New("the volume is not staged"), err)
		}
		if err := os.MkdirAll(r.GetTargetPath(), 0o750); err != nil {
			return fmt.Errorf("making the mount point: %w", err)
		}
		return mounts.Bind(r.GetStagingTargetPath(), r.GetTargetPath(), r.GetReadonly())
	})
}

func (n *node) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, n.exclusively(r.GetVolumeId(), func() error {
		if err := mounts.Unmount(r.GetTargetPath()); err != nil {
			return err
		}
		if err := os.Remove(r.GetTargetPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("removing the mount point: %w", err)
		}
		return nil
	})
}

func (n *node) exclusively(volume string, operation func() error) error {
	if _, busy := n.busy.LoadOrStore(volume, true); busy {
		return status.Errorf(codes.Aborted, "another call for volume %s is in progress", volume)
	}
	defer n.busy.Delete(volume)
	return operation()
}
