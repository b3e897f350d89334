// Command cephdriver is a thin CSI driver for the real Ceph of test/kit/ceph. In what bears on a fence, it does what
// ceph-csi 3.17 does. docs/development/ceph.md lists the differences.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/registration"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/server"
)

const (
	socket     = "/csi/csi.sock"
	kubeletDir = "/var/lib/kubelet"
)

func main() {
	name := flag.String("drivername", "", "name of the driver; it serves CephFS if the name has cephfs, and RBD otherwise")
	nodeID := flag.String("nodeid", "", "name of the node; empty: serve the controller")
	flag.Parse()
	if err := serve(context.Background(), *name, *nodeID); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, name, nodeID string) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	var volumes backend = &rbd{}
	if strings.Contains(name, "cephfs") {
		volumes = &cephFS{}
	}
	listener, err := server.Listen(socket)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(logCall))
	csi.RegisterIdentityServer(s, identity{name: name})
	csi.RegisterControllerServer(s, controller{volumes: volumes})
	csi.RegisterNodeServer(s, &node{id: nodeID, volumes: volumes})
	registerAddons(s, name, nodeID != "", fence{volumes})
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, s.Stop)
	group.Go(func() error { return s.Serve(listener) })
	if nodeID != "" {
		group.Go(func() error {
			return registration.Serve(ctx, filepath.Join(kubeletDir, "plugins_registry"), name, filepath.Join(kubeletDir, "plugins", name, filepath.Base(socket)))
		})
	}
	return group.Wait()
}

func logCall(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	began := time.Now()
	reply, err := handle(ctx, request)
	log.Printf("%s took %v, error: %v", info.FullMethod, time.Since(began).Round(time.Millisecond), err)
	return reply, err
}
