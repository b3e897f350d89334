package main

import (
	"context"
	"net/netip"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

// backend is RBD or CephFS. A volume's ID is the name of its image or directory.
type backend interface {
	create(ctx context.Context, u user, id string, bytes int64) error
	remove(ctx context.Context, u user, id string) error
	// inspect reads about the volume from an OSD, so it fails if Ceph blocks the address of this pod.
	inspect(ctx context.Context, u user, id string) error
	mount(ctx context.Context, u user, id, path string) error
	unmount(id, path string) error
	// evict ends the sessions of the clients in the ranges.
	evict(ctx context.Context, u user, ranges []netip.Prefix) error
}

type identity struct {
	csi.UnimplementedIdentityServer
	name string
}

func (i identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: i.name, VendorVersion: "test"}, nil
}

func (identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{{Type: &csi.PluginCapability_Service_{Service: service}}}}, nil
}

type controller struct {
	csi.UnimplementedControllerServer
	volumes backend
}

func (controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	reply := &csi.ControllerGetCapabilitiesResponse{}
	for _, rpc := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
	} {
		reply.Capabilities = append(reply.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return reply, nil
}

func (c controller) CreateVolume(ctx context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := checkRequest(r.GetParameters(), r.GetSecrets()); err != nil {
		return nil, err
	}
	volume := &csi.Volume{VolumeId: r.GetName(), CapacityBytes: r.GetCapacityRange().GetRequiredBytes(), VolumeContext: r.GetParameters()}
	// ceph-csi adds such an attribute, which no two volumes share.
	if _, isImage := c.volumes.(*rbd); isImage {
		volume.VolumeContext["imageName"] = r.GetName()
	} else {
		volume.VolumeContext["subvolumeName"] = r.GetName()
	}
	return &csi.CreateVolumeResponse{Volume: volume}, c.volumes.create(ctx, r.GetSecrets(), r.GetName(), volume.GetCapacityBytes())
}

func (c controller) DeleteVolume(ctx context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, c.volumes.remove(ctx, r.GetSecrets(), r.GetVolumeId())
}

// ControllerPublishVolume reads the volume, but grants nothing: every node can always reach every volume.
func (c controller) ControllerPublishVolume(ctx context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	return &csi.ControllerPublishVolumeResponse{}, c.volumes.inspect(ctx, r.GetSecrets(), r.GetVolumeId())
}

// ControllerUnpublishVolume reads the volume, but takes no access away, as in ceph-csi without --enable-fencing.
func (c controller) ControllerUnpublishVolume(ctx context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	return &csi.ControllerUnpublishVolumeResponse{}, c.volumes.inspect(ctx, r.GetSecrets(), r.GetVolumeId())
}
