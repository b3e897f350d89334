// Package sandriver is a CSI driver for the array of package san. It runs in the test's process. Publishing a volume
// maps a LUN, staging mounts it in the guest, and a FUSE filesystem relays the pods' system calls to that mount.
package sandriver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/identity"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// Driver serves the controller and the nodes.
type Driver struct {
	name    string
	san     *san.SAN
	model   san.Model
	servers []*grpc.Server
	// mountPoints has each path of the host that was ever mounted.
	mountPoints sync.Map
}

// New returns a driver whose volumes are of a model.
func New(name string, s *san.SAN, model san.Model) *Driver {
	return &Driver{name: name, san: s, model: model}
}

// ServeController serves at a socket until Stop.
func (d *Driver) ServeController(ctx context.Context, socket string) error {
	return d.serve(ctx, socket, &csi.Controller_ServiceDesc, &controller{Driver: d})
}

// ServeNode serves at a socket until Stop.
func (d *Driver) ServeNode(ctx context.Context, name, socket string) error {
	return d.serve(ctx, socket, &csi.Node_ServiceDesc, &node{Driver: d, id: name})
}

func (d *Driver) serve(ctx context.Context, socket string, description *grpc.ServiceDesc, service any) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return fmt.Errorf("serving %s: %w", description.ServiceName, err)
	}
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	csi.RegisterIdentityServer(server, &identity.Server{Name: d.name})
	server.RegisterService(description, service)
	d.servers = append(d.servers, server)
	go func() { _ = server.Serve(listener) }() // its clients report a failure
	return nil
}

// Stop ends the services and the host's mounts, which frees the processes that hang in them.
func (d *Driver) Stop() (err error) {
	for _, server := range d.servers {
		server.Stop()
	}
	for path := range d.mountPoints.Range {
		err = errors.Join(err, mounts.Abort(path.(string)))
	}
	return err
}
