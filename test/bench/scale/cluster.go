package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/features"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/hollow"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/csidriver"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const (
	driverName   = "bench.csi.ha-sidecar.io"
	podsPerNode  = 10
	awaitTimeout = 10 * time.Minute
	// auditPolicy leaves out what the hollow nodes write at rest.
	auditPolicy = `{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"], "rules": [
{"level": "None", "namespaces": ["kube-node-lease"], "verbs": ["update"]}, {"level": "Metadata"}]}`
)

// drivers have names of one length, so that the objects of the first can be renamed to the others.
var drivers = []string{driverName, "block.csi.ha-sidecar.io", "files.csi.ha-sidecar.io"}

// controllers run only until the first node is populated: a small machine cannot run them for
// 50,000 volumes, and they write nothing at rest.
var controllers = []string{"kube-controller-manager", "kube-scheduler"}

// cluster is a control plane with a driver and hollow nodes.
type cluster struct {
	*testcluster.Cluster
	dir string
	// drivers run on all nodes. The volumes of a node are of one of them, in turn.
	drivers []string
	// snapshots is how many of a node's volumes have one.
	snapshots int
	admin     kubernetes.Interface
	hollow    hollow.Config
	// powerOff has a function for each node.
	powerOff []context.CancelFunc
	nodes    sync.WaitGroup
	cleanups []func() error
	// readySince is set by ageNodes.
	readySince atomic.Pointer[[]byte]
}

func (c *cluster) path(names ...string) string { return filepath.Join(c.dir, filepath.Join(names...)) }

// start returns when that many nodes run, with their pods.
func (c *cluster) start(ctx context.Context, nodes int, renewEvery time.Duration) error {
	if err := c.startControlPlane(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	informers := kube.NewInformers(c.admin)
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
	c.hollow.REST.Wrap(func(next http.RoundTripper) http.RoundTripper { return keepOld{next, &c.readySince} })
	volumes := informers.Core().V1().PersistentVolumes().Informer().GetStore()
	informers.Start(ctx.Done())
	if err := c.startNode(ctx, 0); err != nil {
		return err
	}
	snapshots, err := world.InstallSnapshots(ctx, c.RESTConfig(), driverName)
	if err != nil {
		return err
	}
	if err := c.populateFirstNode(ctx, snapshots); err != nil {
		return fmt.Errorf("populating the first node: %w", err)
	}
	if err := c.copyFirstNode(ctx, nodes); err != nil {
		return fmt.Errorf("copying the first node: %w", err)
	}
	if err := await(ctx, "the API server has the copies", func() (bool, error) {
		if len(volumes.ListKeys()) != nodes*podsPerNode {
			return false, nil
		}
		contents, err := snapshots.Contents.List(ctx, metav1.ListOptions{})
		return err == nil && len(contents.Items) == nodes*c.snapshots, err
	}); err != nil {
		return err
	}
	return world.Each(nodes-1, func(i int) error { return c.startNode(ctx, i+1) })
}

func (c *cluster) startControlPlane(ctx context.Context) (err error) {
	if err := errors.Join(os.Mkdir(c.path("logs"), 0o755), os.WriteFile(c.path("audit.json"), []byte(auditPolicy), 0o600)); err != nil {
		return err
	}
	if c.Cluster, err = testcluster.Start(ctx, testcluster.Config{
		Dir: c.path("cluster"), AuditLog: c.path("audit.log"), Without: controllers,
		Args: []string{"kube-apiserver=--audit-policy-file=" + c.path("audit.json"), "etcd=--quota-backend-bytes=8000000000"},
	}); err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, c.Stop)
	driver, err := csidriver.Start(ctx, csidriver.Config{
		Name: driverName, Socket: c.path("driver.sock"), Expansion: csi.PluginCapability_VolumeExpansion_ONLINE, Snapshots: true,
	})
	if err != nil {
		return err
	}
	c.cleanups = append(c.cleanups, driver.Stop)
	c.admin, err = world.Admin(c.RESTConfig(), "admin")
	return err
}

func (c *cluster) startNode(ctx context.Context, i int) error {
	cfg := c.hollow
	cfg.Agent.Name, cfg.Driver = nodeName(i), c.driverOf(i)
	if err := c.registerDrivers(ctx, nodeName(i)); err != nil {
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

func (c *cluster) driverOf(node int) string { return c.drivers[node%len(c.drivers)] }

// registerDrivers creates the CSINode, in which a hollow node would list only its own driver. It has the report
// of a node monitor that finds nothing wrong, so that all pods count as protected.
func (c *cluster) registerDrivers(ctx context.Context, node string) error {
	report, err := volume.NodeReport{Time: metav1.NowMicro()}.Encode()
	if err != nil {
		return err
	}
	key := volume.NodeReportKey(driverName)
	if len(c.drivers) > 1 {
		key = volume.NodeReportKey(volume.ClusterName)
	}
	csiNode := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: node, Annotations: map[string]string{key: report}}}
	for _, driver := range c.drivers {
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, storagev1.CSINodeDriver{Name: driver, NodeID: node})
	}
	_, err = c.admin.StorageV1().CSINodes().Create(ctx, csiNode, metav1.CreateOptions{})
	return err
}

// plainLists has this process's informers begin with a list. For a streaming list the API
// server checks all pods for each node.
type plainLists struct{ features.Gates }

func (g plainLists) Enabled(f features.Feature) bool {
	return f != features.WatchListClient && g.Gates.Enabled(f)
}

func (c *cluster) stop() (err error) {
	for _, cleanup := range slices.Backward(c.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

func await(ctx context.Context, what string, done func() (bool, error)) error {
	err := wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, awaitTimeout, true, func(context.Context) (bool, error) { return done() })
	if err != nil {
		return fmt.Errorf("waiting until %s: %w", what, err)
	}
	return nil
}
