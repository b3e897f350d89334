// Package large runs a control plane with thousands of hollow nodes. Each node has a StatefulSet whose pods have one
// attached volume each.
package large

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/features"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/transport"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/csidriver"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/hollow"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const (
	// Driver is the CSI driver whose controller service runs.
	Driver = "bench.csi.ha-sidecar.io"
	// PodsPerNode is the size of each node's StatefulSet.
	PodsPerNode = 10

	stopTimeout = 30 * time.Second
	// auditPolicy leaves out what the hollow nodes write at rest.
	auditPolicy = `{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"], "rules": [
{"level": "None", "namespaces": ["kube-node-lease"], "verbs": ["update"]}, {"level": "Metadata"}]}`
)

// Drivers have names of one length, so that the objects of the first can be renamed to the others.
var Drivers = []string{Driver, "block.csi.ha-sidecar.io", "files.csi.ha-sidecar.io"}

// controllers run only until the first node is populated: a small machine cannot run them for
// 50,000 volumes, and they write nothing at rest.
var controllers = []string{"kube-controller-manager", "kube-scheduler"}

// Config describes a Cluster.
type Config struct {
	// Dir is an empty directory. It gets logs/, audit.log, and the driver's socket driver.sock.
	Dir   string
	Nodes int
	// RenewEvery is how often a node renews its Lease.
	RenewEvery time.Duration
	// Drivers are the first few of the package's Drivers. They run on all nodes, and the volumes of a node are of one
	// of them, in turn.
	Drivers []string
	// Snapshots is how many of a node's volumes have one.
	Snapshots int
	// SidecarFlags are for the ha-sidecar that provisions and attaches the volumes of the first node.
	SidecarFlags []string
	// WrapTransport wraps the transport of the hollow nodes. It may be nil.
	WrapTransport transport.WrapperFunc
}

// Cluster is a control plane with a driver and hollow nodes.
type Cluster struct {
	*testcluster.Cluster
	// Admin is a client without a rate limit.
	Admin kubernetes.Interface

	cfg    Config
	hollow hollow.Config
	// powerOff has a function for each node.
	powerOff []context.CancelFunc
	nodes    sync.WaitGroup
	cleanups []func() error
}

// Start returns when all nodes run, with their pods. On error it stops the parts that it has started.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg}
	if err := c.start(ctx, cfg.Nodes, cfg.RenewEvery); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// Path returns a path below Config.Dir.
func (c *Cluster) Path(names ...string) string {
	return filepath.Join(c.cfg.Dir, filepath.Join(names...))
}

// PowerOff ends the node with the index. The node does not tell the API server.
func (c *Cluster) PowerOff(node int) { c.powerOff[node]() }

func (c *Cluster) start(ctx context.Context, nodes int, renewEvery time.Duration) error {
	if err := c.startControlPlane(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	informers := kubecache.NewInformers(c.Admin)
	c.cleanups = append(c.cleanups, func() error { cancel(); c.nodes.Wait(); informers.Shutdown(); return nil })
	c.powerOff = make([]context.CancelFunc, nodes)
	c.hollow = hollow.Config{
		Agent: agent.Config{
			LeaseRenewInterval: renewEvery, LeaseDuration: 4 * renewEvery, NodeStatusInterval: 30 * renewEvery, // a kubelet's proportions
			APITimeout: time.Minute, PodSyncInterval: time.Hour, HousekeepingInterval: time.Hour,
		},
		REST:   c.RESTConfig(),
		Claims: informers.Core().V1().PersistentVolumeClaims().Lister(), Volumes: informers.Core().V1().PersistentVolumes().Lister(),
	}
	c.hollow.REST.ContentType, c.hollow.REST.UserAgent, c.hollow.REST.DisableCompression = runtime.ContentTypeProtobuf, "hollow", true
	c.hollow.REST.Wrap(c.cfg.WrapTransport)
	volumes := informers.Core().V1().PersistentVolumes().Informer().GetStore()
	informers.Start(ctx.Done())
	if err := c.startNode(ctx, 0); err != nil {
		return err
	}
	snapshots, err := world.InstallSnapshots(ctx, c.RESTConfig(), Driver)
	if err != nil {
		return err
	}
	if err := c.populateFirstNode(ctx, snapshots); err != nil {
		return fmt.Errorf("populating the first node: %w", err)
	}
	if err := c.copyFirstNode(ctx, nodes); err != nil {
		return fmt.Errorf("copying the first node: %w", err)
	}
	if err := world.Await(ctx, "the API server has the copies", func() (bool, error) {
		if len(volumes.ListKeys()) != nodes*PodsPerNode {
			return false, nil
		}
		contents, err := snapshots.Contents.List(ctx, metav1.ListOptions{})
		return err == nil && len(contents.Items) == nodes*c.cfg.Snapshots, err
	}); err != nil {
		return err
	}
	return world.Each(nodes-1, func(i int) error { return c.startNode(ctx, i+1) })
}

func (c *Cluster) startControlPlane(ctx context.Context) (err error) {
	if err := errors.Join(os.Mkdir(c.Path("logs"), 0o755), os.WriteFile(c.Path("audit.json"), []byte(auditPolicy), 0o600)); err != nil {
		return err
	}
	if c.Cluster, err = testcluster.Start(ctx, testcluster.Config{
		Dir: c.Path("cluster"), AuditLog: c.Path("audit.log"), Without: controllers,
		Args: []string{
			"kube-apiserver=--audit-policy-file=" + c.Path("audit.json"), "etcd=--quota-backend-bytes=8000000000",
			// dialEtcd reads /flagz, which is off by default before Kubernetes 1.36.
			"kube-apiserver=--feature-gates=ComponentFlagz=true",
		},
	}); err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, c.Cluster.Stop)
	driver, err := csidriver.Start(ctx, csidriver.Config{
		Name: Driver, Socket: c.Path("driver.sock"), Expansion: csi.PluginCapability_VolumeExpansion_ONLINE, Snapshots: true,
	})
	if err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, driver.Stop)
	c.Admin, err = world.Admin(c.RESTConfig(), "admin")
	return err
}

func (c *Cluster) startNode(ctx context.Context, i int) error {
	cfg := c.hollow
	cfg.Agent.Name, cfg.Driver = NodeName(i), c.driverOf(i)
	if err := c.registerDrivers(ctx, NodeName(i)); err != nil {
		return err
	}
	node, err := hollow.New(cfg)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	c.powerOff[i] = func() { cancel(nil) }
	c.nodes.Go(func() { cancel(node.Run(ctx)) })
	select {
	case <-node.Registered():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (c *Cluster) driverOf(node int) string { return c.cfg.Drivers[node%len(c.cfg.Drivers)] }

// registerDrivers creates the CSINode, in which a hollow node would list only its own driver. It has the report
// of a node monitor that finds nothing wrong, so that all pods count as protected.
func (c *Cluster) registerDrivers(ctx context.Context, node string) error {
	report, err := volume.NodeReport{Time: metav1.NowMicro()}.Encode()
	if err != nil {
		return err
	}
	key := volume.NodeReportKey(Driver)
	if len(c.cfg.Drivers) > 1 {
		key = volume.NodeReportKey(volume.ClusterName)
	}
	csiNode := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: node, Annotations: map[string]string{key: report}}}
	for _, driver := range c.cfg.Drivers {
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, storagev1.CSINodeDriver{Name: driver, NodeID: node})
	}
	_, err = c.Admin.StorageV1().CSINodes().Create(ctx, csiNode, metav1.CreateOptions{})
	return err
}

// UsePlainLists has this process's informers begin with a list. For a streaming list the API
// server checks all pods for each node.
func UsePlainLists() { features.ReplaceFeatureGates(plainLists{features.FeatureGates()}) }

type plainLists struct{ features.Gates }

func (g plainLists) Enabled(f features.Feature) bool {
	return f != features.WatchListClient && g.Gates.Enabled(f)
}

// Stop ends the nodes, the driver and the control plane.
func (c *Cluster) Stop() (err error) {
	for _, cleanup := range slices.Backward(c.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}
