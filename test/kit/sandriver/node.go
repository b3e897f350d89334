package sandriver

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

type node struct {
	csi.UnimplementedNodeServer
	*Driver
	id string
}

func (n *node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.id}, nil
}

func (n *node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	stages := &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: []*csi.NodeServiceCapability{{Type: &csi.NodeServiceCapability_Rpc{Rpc: stages}}}}, nil
}

// NodeStageVolume knows one mount option, ro.
func (n *node) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	m := san.Mount{Disk: san.Disk{Volume: r.GetVolumeId(), Node: n.id}, ReadOnly: slices.Contains(r.GetVolumeCapability().GetMount().GetMountFlags(), "ro")}
	if err := n.san.Mount(ctx, m); err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, n.mountOnce(r.GetStagingTargetPath(), func(path string) error { return mountRelay(n.san, m.Disk, path) })
}

// NodeUnstageVolume keeps the host's mount for as long as the guest's, so that the node monitor sees it.
func (n *node) NodeUnstageVolume(ctx context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := n.san.Unmount(ctx, san.Disk{Volume: r.GetVolumeId(), Node: n.id}); err != nil {
		return nil, err
	}
	return &csi.NodeUnstageVolumeResponse{}, mounts.Unmount(r.GetStagingTargetPath())
}

func (n *node) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	return &csi.NodePublishVolumeResponse{}, n.mountOnce(r.GetTargetPath(), func(path string) error {
		return mounts.Bind(r.GetStagingTargetPath(), path, r.GetReadonly())
	})
}

func (n *node) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := mounts.Unmount(r.GetTargetPath()); err != nil {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, os.RemoveAll(r.GetTargetPath())
}

func (n *node) mountOnce(path string, mount func(path string) error) error {
	if _, mounted, err := mounts.At(path); err != nil || mounted {
		return err
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return fmt.Errorf("making the mount point: %w", err)
	}
	n.mountPoints.Store(path, true)
	return mount(path)
}
