// Package simdriver is a CSI driver with a working fence, for the tests and the demo. One controller process
// and one process per node share a state directory. After ControllerUnpublishVolume or an injected path
// failure, all I/O from that node to the storage fails with EIO, even on open files.
//
// The StorageClass parameter "storage" selects one of two kinds of volume:
//
//   - "directory", the default, is served by the node's process as a FUSE filesystem without any cache. It
//     supports every access mode, ignores fs_type and mount options, and does not enforce its size. Open files
//     die with the node's process. See package fusefs.
//   - "block" is a sparse image on a loop device: ext4 (the default), XFS or raw. Only a raw volume may be used
//     by several nodes. Its size is rounded up to at least 16 MiB, or 300 MiB for XFS. It needs "simdriver array"
//     beside each node, and stays mounted when the node's process ends. See packages array and filesystem.
//
// XFS and raw volumes grow while they are in use, and ext4 when it is staged next. The parameter "nodeExpansion" of
// a StorageClass overrides node_expansion_required. With "readyAfter: N" in its class, a snapshot or group snapshot
// is not ready in the first N replies. With the parameters "server" and "upload", a snapshot gets the answers of real
// drivers: see controller/vendorsnapshots.go.
//
// With "maxNodeSize: BYTES" in a StorageClass, nodes refuse a larger expansion. With "expandSecret: required", the
// controller refuses an expansion without secrets.
//
// With "fencedMount: hangs" in a StorageClass, I/O behind a fence hangs, and so does the unstage. With "fencedMount:
// reusesLUN", it reaches the next volume that is published to the node. With "readWriteMany: share", the unpublish of
// a ReadWriteMany volume takes no access away. All three are for directories.
//
// A clone or a volume from a snapshot is of the same kind as its source. With --registration-dir, the node's
// process registers with a real kubelet.
package simdriver

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/test/kit/addonsserver"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/calls"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/capability"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/control"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/controller"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fault"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/identity"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/misbehave"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/networkfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/node"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/registration"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/server"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// DefaultName is the default driver name.
const DefaultName = "sim.csi.ha-sidecar.io"

// unmountWithin is how long a stopping node process waits for busy filesystems.
const unmountWithin = 2 * time.Second

// groupService is the entry of Config.Without for group snapshots.
const groupService = "GROUP_CONTROLLER_SERVICE"

// driverName is what the CSI specification allows.
var driverName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.-]{0,61}[A-Za-z0-9])?$`)

// Config of one process.
type Config struct {
	// Endpoint is the CSI socket, as unix:///path. Control is the optional control socket.
	Endpoint, Control string
	StateDir          string
	// Name of the driver; "" is DefaultName.
	Name string
	// NodeID makes it the process of that node, "" the controller's.
	NodeID string
	// Health is the dialect; "" is V113.
	Health health.Dialect
	// NodeIPs are where the storage sees a node. Its volumes take them in turn, in the order of their first publish.
	NodeIPs []string
	// Array is where the node's array is mounted. Without it, the node cannot stage block volumes.
	Array string
	// Sockets makes the node publish a directory volume as a socket, which needs no privileges. See package socketfile.
	Sockets bool
	// RegistrationDir makes a node process register with the kubelet that watches this directory.
	// KubeletEndpoint is the path of the CSI socket as that kubelet sees it.
	RegistrationDir, KubeletEndpoint string
	// NetworkFence makes the controller serve NetworkFence of csi-addons. As in real drivers that need it,
	// unpublishing then revokes nothing.
	NetworkFence bool
	// Lax makes the controller hide no mistake: it publishes any volume to several nodes, and an old mount works
	// again when its volume is published to that node again. state.CheckOneWriter finds the harm.
	Lax bool
	// Quorum makes the controller's calls fail while fewer processes of "simdriver daemon" run. Mounts keep working.
	Quorum int
	// FencingKubeconfig makes the controller read the Node that it unpublishes a volume from. If the Node has the
	// taint out-of-service, it can mount no volume until "simdriver ctl unblock". The file is read at each call.
	FencingKubeconfig string
	// Topology makes the controller place volumes in segments. NodeTopology are
	// those of a node.
	Topology     bool
	NodeTopology state.Segments
	// LocalController makes a node process also serve the Controller service, for volumes in NodeTopology
	// only.
	LocalController bool
	// Capacity and the maximum volume size are in bytes per segment, or for the node with LocalController;
	// 0 is unlimited. Without Capacity, the driver does not report capacity.
	Capacity, MaximumVolumeSize int64
	// Expansion is how volumes grow; "" is Online.
	Expansion capability.Expansion
	// Without are controller capabilities, or GROUP_CONTROLLER_SERVICE, that the driver does not advertise.
	Without []string
	// Clock is for delays and the ledger; nil is the real one.
	Clock clock.WithTicker
	// Mount mounts a filesystem; nil is fusefs.New.
	Mount func(fusefs.Config) (*fusefs.Mount, error)
}

func (c Config) withDefaults() Config {
	if c.Name == "" {
		c.Name = DefaultName
	}
	if c.Health == "" {
		c.Health = health.V113
	}
	if c.Expansion == "" {
		c.Expansion = capability.Online
	}
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	return c
}

// Driver is one process of the driver.
type Driver struct {
	cfg    Config
	store  *state.Store
	faults *fault.Registry
	calls  *calls.Recorder
	wrong  misbehave.Switch
	node   *node.Server // nil in a controller's process
	server *server.Server
}

// New checks the configuration and opens the state directory.
func New(cfg Config) (*Driver, error) {
	cfg = cfg.withDefaults()
	if !driverName.MatchString(cfg.Name) {
		return nil, fmt.Errorf("driver name %q is not allowed: letters, digits, dashes and dots, at most 63", cfg.Name)
	}
	if cfg.LocalController && (cfg.NodeID == "" || len(cfg.NodeTopology) == 0) {
		return nil, errors.New("a controller service beside the node's is for where the node is: its topology is missing")
	}
	store, err := state.New(state.Config{Dir: cfg.StateDir, Clock: cfg.Clock, KeepsAccess: cfg.NetworkFence, Lax: cfg.Lax})
	if err != nil {
		return nil, err
	}
	d := &Driver{cfg: cfg, store: store, calls: calls.NewRecorder(cfg.Clock)}
	register, methods, err := d.services()
	if err != nil {
		return nil, err
	}
	d.faults = fault.NewRegistry(methods, cfg.NodeID, cfg.Clock)
	handler, err := control.New(control.Config{Store: store, Faults: d.faults, Calls: d.calls, Misbehave: &d.wrong,
		Dropper: dropper{d}, Info: d.info})
	if err != nil {
		return nil, err
	}
	d.server, err = server.New(server.Config{
		Endpoint: cfg.Endpoint, Control: cfg.Control,
		Register: register, Interceptors: []grpc.UnaryServerInterceptor{d.calls.Intercept, d.wrong.Intercept, d.faults.Intercept, d.requireQuorum},
		Handler: handler, Clock: cfg.Clock,
	})
	return d, err
}

// services are those of the role, with the names of their calls.
func (d *Driver) services() (func(*grpc.Server), []string, error) {
	id := &identity.Server{Name: d.cfg.Name, Topology: d.cfg.Topology || len(d.cfg.NodeTopology) > 0,
		Groups: !slices.Contains(d.cfg.Without, groupService), Expansion: d.cfg.Expansion}
	described := []grpc.ServiceDesc{csi.Identity_ServiceDesc}
	register := []func(*grpc.Server){func(s *grpc.Server) { csi.RegisterIdentityServer(s, id) }}
	if d.cfg.NodeID == "" || d.cfg.LocalController {
		service, err := controller.New(controller.Config{Store: d.store, Health: d.cfg.Health, At: d.cfg.NodeTopology, FencingKubeconfig: d.cfg.FencingKubeconfig,
			Topology: d.cfg.Topology || d.cfg.LocalController, Capacity: d.cfg.Capacity > 0, Misbehave: &d.wrong,
			Expansion: d.cfg.Expansion, Without: d.cfg.Without})
		if err != nil {
			return nil, nil, err
		}
		described = append(described, csi.Controller_ServiceDesc)
		register = append(register, func(s *grpc.Server) { csi.RegisterControllerServer(s, service) })
		if id.Groups {
			described = append(described, csi.GroupController_ServiceDesc)
			register = append(register, func(s *grpc.Server) { csi.RegisterGroupControllerServer(s, service) })
		}
	}
	if d.cfg.NodeID == "" && d.cfg.Expansion == capability.NodeOnly {
		register = append(register, func(s *grpc.Server) { csi.RegisterNodeServer(s, node.ExpansionOnly{}) })
	}
	if d.cfg.NetworkFence {
		for _, service := range addonsserver.Services(d.cfg.Name, networkfence.Server{Store: d.store}) {
			described = append(described, *service)
			register = append(register, func(s *grpc.Server) { s.RegisterService(service, nil) })
		}
	}
	if d.cfg.NodeID != "" {
		service, err := node.New(node.Config{Store: d.store, NodeID: d.cfg.NodeID, Health: d.cfg.Health,
			Topology: d.cfg.NodeTopology, Addresses: d.cfg.NodeIPs, Array: d.cfg.Array, Mount: d.cfg.Mount, Expansion: d.cfg.Expansion,
			Sockets: d.cfg.Sockets})
		if err != nil {
			return nil, nil, err
		}
		d.node = service
		described = append(described, csi.Node_ServiceDesc)
		register = append(register, func(s *grpc.Server) { csi.RegisterNodeServer(s, service) })
	}
	var methods []string
	for _, service := range described {
		for _, method := range service.Methods {
			methods = append(methods, method.MethodName)
		}
	}
	return func(s *grpc.Server) {
		for _, f := range register {
			f(s)
		}
	}, methods, nil
}

// dropper can be created before the server whose socket it drops.
type dropper struct{ driver *Driver }

func (d dropper) Drop(ctx context.Context, duration time.Duration) error {
	return d.driver.server.Drop(ctx, duration)
}

func (d *Driver) info() control.Info {
	info := control.Info{Name: d.cfg.Name, Role: "controller", Fencing: true,
		Health: string(d.cfg.Health), StateDir: d.store.Dir()}
	if d.node != nil {
		info.Role, info.Node, info.Fencing = "node", d.cfg.NodeID, d.node.Fencing()
	}
	return info
}

// limit stores the configured capacity limit, replacing an earlier one. Limits of individual segments,
// such as a node's, are kept.
func (d *Driver) limit(ctx context.Context) error {
	limit := state.Limit{Segments: d.cfg.NodeTopology}
	if d.cfg.Capacity > 0 {
		limit.Bytes = &d.cfg.Capacity
	}
	if d.cfg.MaximumVolumeSize > 0 {
		limit.MaximumVolumeSize = &d.cfg.MaximumVolumeSize
	}
	if limit.Bytes == nil && limit.MaximumVolumeSize == nil {
		return nil
	}
	return d.store.SetLimit(ctx, limit)
}

// Ready is closed when the sockets are there.
func (d *Driver) Ready() <-chan struct{} { return d.server.Ready() }

// Run serves until ctx ends. A node process then unmounts its directory volumes.
func (d *Driver) Run(ctx context.Context) error {
	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("driver", d.cfg.Name, "node", d.cfg.NodeID))
	if d.node != nil {
		if err := d.node.Start(ctx); err != nil {
			return err
		}
	}
	if err := d.limit(ctx); err != nil {
		return err
	}
	stopFaults := context.AfterFunc(ctx, d.faults.Close)
	err := d.serve(ctx)
	stopFaults()
	if d.node != nil {
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), unmountWithin)
		defer cancel()
		err = errors.Join(err, d.node.Close(ending))
	}
	return err
}

// serve opens the registration socket last, because the kubelet calls the CSI socket at once.
func (d *Driver) serve(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.server.Run(ctx) })
	if d.cfg.RegistrationDir != "" {
		group.Go(func() error {
			select {
			case <-ctx.Done():
				return nil
			case <-d.server.Ready():
				return registration.Serve(ctx, d.cfg.RegistrationDir, d.cfg.Name, d.cfg.KubeletEndpoint)
			}
		})
	}
	return group.Wait()
}
