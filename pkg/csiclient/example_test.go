package csiclient_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The outcome of a failed call says whether the call may have taken effect.
func Example() {
	socket, stop := serveSlowDriver()
	defer stop()

	ctx := context.Background()
	client, err := csiclient.New(csiclient.Config{Address: socket})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	// After Connect, a program also starts client.Run, which reconnects when the driver restarts.
	if err := client.Connect(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("connected to", client.Name())

	_, err = client.CreateVolume(ctx, &csi.CreateVolumeRequest{Name: "pvc-1234"})
	fmt.Println(status.Code(err), "is", volume.OutcomeOf(err))
	// Output:
	// connected to csi.example.com
	// DeadlineExceeded is uncertain
}

// slowDriver is a CSI driver whose storage does not answer in time.
type slowDriver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
}

func (slowDriver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (slowDriver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: "csi.example.com", VendorVersion: "1.0"}, nil
}

func (slowDriver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{}, nil
}

func (slowDriver) CreateVolume(context.Context, *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	return nil, status.Error(codes.DeadlineExceeded, "the storage did not answer")
}

func serveSlowDriver() (socket string, stop func()) {
	dir, err := os.MkdirTemp("", "csi")
	if err != nil {
		log.Fatal(err)
	}
	socket = filepath.Join(dir, "csi.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	csi.RegisterIdentityServer(server, slowDriver{})
	csi.RegisterControllerServer(server, slowDriver{})
	go server.Serve(listener)
	return socket, func() {
		server.Stop()
		os.RemoveAll(dir)
	}
}
