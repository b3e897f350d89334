//go:build integration

package dropin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// driver is the controller plugin of one side.
type driver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	name   string
	server *grpc.Server

	mu       sync.Mutex
	storages map[string]*storage
	// volumes are by ID. A disk can have several.
	volumes map[string]volume
	lastID  int
}

type volume struct {
	storage *storage
	disk    *disk
}

func newDriver(name string) *driver {
	d := &driver{name: name, storages: map[string]*storage{}, volumes: map[string]volume{}}
	d.server = d.newServer()
	return d
}

// newServer returns a replica of the plugin. All replicas manage the same storage.
func (d *driver) newServer() *grpc.Server {
	server := grpc.NewServer()
	csi.RegisterIdentityServer(server, d)
	csi.RegisterControllerServer(server, d)
	return server
}

func (d *driver) ServeController(ctx context.Context, socket string) error {
	return serve(ctx, d.server, socket)
}

func serve(ctx context.Context, server *grpc.Server, socket string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return err
	}
	go func() { _ = server.Serve(listener) }() // until the test stops the server
	return nil
}

func (*driver) ServeNode(context.Context, string, string) error {
	return errors.New("the nodes of this suite are only API objects")
}

func (d *driver) locked(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *driver) newID() string {
	d.lastID++
	return fmt.Sprintf("vol%06d", d.lastID)
}

// newStorage opens the account of a sequence, whose first claim has its name.
func (d *driver) newStorage(account string, habits []habit) *storage {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &storage{habits: habits, faults: map[method]fault{}, disks: map[string]*disk{}, replies: map[string][]*disk{}}
	if s.has(imports) || s.has(namesAfterClaim) {
		s.older = &disk{id: d.newID(), zone: nodeA.zone(), size: 10 * gib}
		s.disks[imported], s.disks[account] = s.older, s.older
	}
	d.storages[account] = s
	return s
}

func (d *driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: d.name, VendorVersion: "1"}, nil
}

func (*driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (*driver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	response := &csi.GetPluginCapabilitiesResponse{}
	for _, t := range []csi.PluginCapability_Service_Type{csi.PluginCapability_Service_CONTROLLER_SERVICE, csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS} {
		response.Capabilities = append(response.Capabilities, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: t}}})
	}
	return response, nil
}

func (*driver) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	response := &csi.ControllerGetCapabilitiesResponse{}
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_CLONE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES, csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES,
	} {
		response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}}})
	}
	return response, nil
}

func (d *driver) CreateVolume(_ context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s, response := d.storages[req.GetParameters()[parameterAccount]], &csi.CreateVolumeResponse{}
	source := d.volumes[req.GetVolumeContentSource().GetVolume().GetVolumeId()].disk
	s.lastCreate = req
	return response, s.call(create, func() error {
		if source != nil && source.deleted {
			return status.Error(codes.NotFound, "the data source is deleted")
		}
		created, disk, err := s.create(req, source, d.newID())
		if err == nil {
			response.Volume, d.volumes[created.GetVolumeId()] = created, volume{s, disk}
		}
		return err
	})
}

// callOn runs a call on a volume that the driver has returned before.
func (d *driver) callOn(id string, m method, effect func(*storage, *disk) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	v, found := d.volumes[id]
	if !found {
		return status.Error(codes.NotFound, "no volume has this ID")
	}
	return v.storage.call(m, func() error { return effect(v.storage, v.disk) })
}

func (d *driver) DeleteVolume(_ context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, d.callOn(req.GetVolumeId(), remove, (*storage).delete)
}

func (d *driver) ControllerPublishVolume(_ context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	exclusive := req.GetVolumeCapability().GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	return &csi.ControllerPublishVolumeResponse{}, d.callOn(req.GetVolumeId(), publish, func(s *storage, disk *disk) error {
		return s.publish(disk, req.GetNodeId(), exclusive)
	})
}

func (d *driver) ControllerUnpublishVolume(_ context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	return &csi.ControllerUnpublishVolumeResponse{}, d.callOn(req.GetVolumeId(), unpublish, func(s *storage, disk *disk) error {
		s.lastUnpublish = req
		s.unpublish(disk, req.GetNodeId())
		return nil
	})
}

func (d *driver) ListVolumes(context.Context, *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	response := &csi.ListVolumesResponse{}
	for id, v := range d.volumes {
		if entry := v.storage.entry(id, v.disk); entry != nil {
			response.Entries = append(response.Entries, entry)
		}
	}
	return response, nil
}
