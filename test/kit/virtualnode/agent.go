package virtualnode

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/csinode"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mount"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mountns"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// Agent is one virtual node.
type Agent struct {
	cfg          Config
	lock         *os.File // held as long as the agent uses its root directory
	drivers      *csinode.Registry
	clients      []*csinode.Client
	runtime      *process.Runtime
	mounts       *mount.Manager
	nodeProvider *nodeProvider
	loops        *agent.Agent
	podProvider  *podProvider
	health       *healthProber
	csiNode      sync.Mutex // one driver at a time changes the CSINode
}

// New creates an Agent and locks its root directory. It fails if another agent holds the lock.
func New(cfg Config) (*Agent, error) {
	if err := cfg.complete(); err != nil {
		return nil, fmt.Errorf("configuring the virtual node: %w", err)
	}
	a := &Agent{cfg: cfg, drivers: csinode.NewRegistry()}
	lock, err := lockRoot(cfg.RootDir)
	if err != nil {
		return nil, err
	}
	a.lock = lock
	if err := a.assemble(); err != nil {
		return nil, errors.Join(err, a.close())
	}
	return a, nil
}

// assemble wires the components together. The node reports the mount manager's volumes, and the mount
// manager waits for that report.
func (a *Agent) assemble() (err error) {
	for _, endpoint := range a.cfg.CSINodeSockets {
		client, err := csinode.New(csinode.Config{Endpoint: endpoint, Timeout: a.cfg.CSITimeout})
		if err != nil {
			return err
		}
		a.clients = append(a.clients, client)
	}
	a.nodeProvider = &nodeProvider{cfg: &a.cfg, inUse: func() []v1.UniqueVolumeName { return a.mounts.InUse() }}
	store := newHealthStore(a.cfg.Clock)
	a.podProvider = newPodProvider(&a.cfg, store, a.boot)
	a.loops, err = agent.New(agent.Config{
		Name: a.cfg.Name, Client: a.cfg.Client, NodeProvider: a.nodeProvider, PodProvider: a.podProvider, Clock: a.cfg.Clock,
		LeaseDuration: a.cfg.LeaseDuration, LeaseRenewInterval: a.cfg.LeaseRenewInterval, PingTimeout: a.cfg.PingTimeout,
		NodeStatusInterval: a.cfg.NodeStatusInterval, HousekeepingInterval: a.cfg.HousekeepingInterval,
		APITimeout: a.cfg.APITimeout, ShutdownGrace: a.cfg.ShutdownGrace, KeepPods: a.cfg.KeepContainers,
		OnNodeStatus: func(status *v1.NodeStatus) { a.mounts.Acknowledge(status.VolumesInUse) },
	})
	if err != nil {
		return err
	}
	a.mounts, err = mount.New(mount.Config{
		NodeName: a.cfg.Name, Root: a.cfg.RootDir, Client: a.cfg.Client, Drivers: a.drivers,
		Reporter: a.loops, Watcher: a.loops, Clock: a.cfg.Clock,
		AttachTimeout: a.cfg.AttachTimeout, APITimeout: a.cfg.APITimeout,
	})
	if err != nil {
		return err
	}
	a.runtime, err = process.New(process.Config{
		Root: a.cfg.RootDir, Clock: a.cfg.Clock,
		OnExit: func(id process.ID) { a.loops.PodChanged(id.Pod) },
	})
	if err != nil {
		return err
	}
	a.podProvider.runtime, a.podProvider.mounts = a.runtime, a.mounts
	a.podProvider.readiness = &readiness{pods: a.podProvider, changed: a.loops.PodChanged}
	a.health = &healthProber{cfg: &a.cfg, drivers: a.drivers, mounts: a.mounts, store: store, changed: a.loops.PodChanged}
	return nil
}

// lockRoot creates and locks the root directory.
func lockRoot(root string) (*os.File, error) {
	for _, dir := range []string{"pods", "plugins", "plugins_registry"} { // Node plugins mount these.
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			return nil, fmt.Errorf("making the root directory: %w", err)
		}
	}
	lock, err := os.OpenFile(filepath.Join(root, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("locking the root directory: %w", err)
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("another agent uses %s: %w", root, err), lock.Close())
	}
	return lock, nil
}

func (a *Agent) close() error {
	var errs []error
	for _, c := range a.clients {
		errs = append(errs, c.Close())
	}
	return errors.Join(append(errs, a.lock.Close())...)
}

// Run runs the node until ctx ends. It then posts Ready=False and, unless KeepContainers is set, stops
// containers and unmounts volumes. The Lease is left to expire.
func (a *Agent) Run(ctx context.Context) error {
	stopServer, err := a.startServer(ctx)
	if err != nil {
		return errors.Join(err, a.close())
	}
	defer stopServer()
	// Injected hangs must not block the shutdown.
	defer context.AfterFunc(ctx, func() { a.cfg.Faults.Release(nodectl.Lasting()...) })()
	// The drivers outlive the pods, whose volumes they unmount.
	driversCtx, stopDrivers := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	group.Go(func() error { return a.health.Run(driversCtx) })
	for _, client := range a.clients {
		group.Go(func() error { a.registerDriver(driversCtx, client); return nil })
	}
	err = a.loops.Run(ctx)
	stopDrivers()
	// Volumes that could not be unmounted are recorded as mounted, and have to stay so.
	if !a.cfg.KeepContainers && len(a.mounts.Users()) == 0 {
		err = errors.Join(err, mountns.Release(a.cfg.RootDir))
	}
	return errors.Join(err, group.Wait(), a.close())
}

// boot sets the boot ID. A start that finds leftover processes or mounts is not a reboot.
func (a *Agent) boot() error {
	if _, err := os.Stat(filepath.Join(a.cfg.RootDir, powerOffFile)); err == nil {
		if err := a.mounts.Rebooted(); err != nil {
			return err
		}
	}
	id, err := bootID(a.cfg.RootDir, a.cfg.BootID, a.runtime.Alive() > 0 || len(a.mounts.Users()) > 0)
	a.nodeProvider.boot(id)
	a.podProvider.bootID = id
	return err
}

// Status returns the node's pods, volumes, drivers and active faults.
func (a *Agent) Status() nodectl.Status {
	a.nodeProvider.mu.Lock()
	boot := a.nodeProvider.bootID
	a.nodeProvider.mu.Unlock()
	out := nodectl.Status{
		Node: a.cfg.Name, BootID: boot, PID: os.Getpid(), Faults: a.cfg.Faults.Active(),
		Pods: a.podStates(), VolumesInUse: []string{}, Drivers: []string{},
	}
	for _, name := range a.mounts.InUse() {
		out.VolumesInUse = append(out.VolumesInUse, string(name))
	}
	for _, d := range a.drivers.All() {
		out.Drivers = append(out.Drivers, d.Name)
	}
	return out
}
