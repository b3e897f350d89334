package nodecontroller

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	cloudprovider "k8s.io/cloud-provider"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

const (
	// nodeMonitorGracePeriod is how long a node may go without a heartbeat. It is
	// for nodes without a Lease: a Lease has a duration of its own, which is
	// longer than the time between two renewals.
	nodeMonitorGracePeriod = 8 * time.Second
	// nodeStartupGracePeriod is the same for a node that never posted its status.
	nodeStartupGracePeriod = 30 * time.Second
	// maxLeaseDuration keeps a wrong Lease from hiding that its node has stopped.
	maxLeaseDuration = 10 * time.Minute
	// nodeMonitorPeriod is the time between two checks of the heartbeats.
	nodeMonitorPeriod = 5 * time.Second
	// minPeriod keeps a period of 0 from becoming a hot loop.
	minPeriod = time.Second
)

// Errors of NodeController's methods.
var (
	ErrRegistration   = errors.New("unable to register all nodes.")             //nolint:staticcheck // callers may compare the text
	ErrQueryIPAddress = errors.New("unable to query IP address.")               //nolint:staticcheck // the same
	ErrCloudInstance  = errors.New("cloud provider doesn't support instances.") //nolint:staticcheck // the same
	errNoKubelet      = errors.New("nodes cannot be probed without a KubeletClient")
)

// NodeResources are the default resources of a node.
type NodeResources struct {
	Capacity v1.ResourceList
}

// NodeController registers nodes, watches them and removes pods from those that
// fail.
type NodeController struct {
	cloud   cloudprovider.Interface
	matchRE string
	// nodes are the names of the nodes to register without a cloud.
	nodes              []string
	staticResources    *NodeResources
	kubeClient         kubernetes.Interface
	kubeletClient      KubeletClient
	registerRetryCount int
	podEvictionTimeout time.Duration

	ctx      context.Context
	report   func([]FailedNode)
	recorder record.EventRecorder
	registry metrics.KubeRegistry
	metrics  *nodeMetrics
	lookupIP func(ctx context.Context, network, host string) ([]net.IP, error)

	// mu serializes checks of the nodes.
	mu     sync.Mutex
	health map[string]*nodeHealth
	zones  zones
}

// NewNodeController returns a controller that does nothing before one of its
// methods is called.
//
// With a cloud and a matchRE, the nodes are the cloud's instances that match; else
// those named in nodes, if any: kubelets also register themselves. staticResources
// may be nil. kubeletClient is needed to probe nodes, and else may be nil.
func NewNodeController(
	cloud cloudprovider.Interface,
	matchRE string,
	nodes []string,
	staticResources *NodeResources,
	kubeClient kubernetes.Interface,
	kubeletClient KubeletClient,
	registerRetryCount int,
	podEvictionTimeout time.Duration,
	opts ...Option,
) *NodeController {
	nc := &NodeController{
		cloud: cloud, matchRE: matchRE, nodes: nodes, staticResources: staticResources,
		kubeClient: kubeClient, kubeletClient: kubeletClient,
		registerRetryCount: registerRetryCount, podEvictionTimeout: podEvictionTimeout,
		ctx:     context.Background(), //nolint:forbidigo // the default of WithContext
		metrics: newMetrics(), lookupIP: net.DefaultResolver.LookupIP,
		health: map[string]*nodeHealth{},
	}
	for _, opt := range opts {
		opt(nc)
	}
	return nc
}

// Run starts the controller's goroutines and returns. They register the initial nodes and, with
// syncNodeList, sync the nodes with the cloud every period.
//
// With syncNodeStatus they probe each kubelet every period. Otherwise they monitor the kubelets'
// heartbeats.
func (nc *NodeController) Run(period time.Duration, syncNodeList, syncNodeStatus bool) {
	if err := nc.metrics.set.Register(nc.registry); err != nil {
		klog.FromContext(nc.ctx).Error(err, "Some metrics are missing")
	}
	if syncNodeStatus {
		go nc.every(period, "probe the nodes", nc.SyncProbedNodeStatus)
	} else {
		go nc.every(nodeMonitorPeriod, "check the heartbeats of the nodes", nc.MonitorNodeStatus)
	}
	if nc.report != nil {
		return
	}
	go func() {
		_ = nc.logError("register the initial nodes", func() error { return nc.registerInitial(period, syncNodeList) })
		if syncNodeList && nc.hasCloud() {
			nc.every(period, "compare the nodes with the cloud's instances", nc.SyncCloudNodes)
		}
	}()
}

func (nc *NodeController) registerInitial(period time.Duration, syncNodeList bool) error {
	list := nc.GetStaticNodesWithSpec
	if nc.hasCloud() {
		if !syncNodeList {
			return nil
		}
		list = nc.GetCloudNodesWithSpec
	}
	nodes, err := list()
	if err != nil {
		return err
	}
	// A node without an address can be registered too.
	_ = nc.logError("find the addresses of the initial nodes", func() error {
		_, err := nc.PopulateAddresses(nodes)
		return err
	})
	return nc.RegisterNodes(nodes, nc.registerRetryCount, period)
}

func (nc *NodeController) hasCloud() bool { return nc.cloud != nil && nc.matchRE != "" }

// every calls sync until the context ends.
func (nc *NodeController) every(period time.Duration, what string, sync func() error) {
	wait.UntilWithContext(nc.ctx, func(context.Context) { _ = nc.logError(what, sync) }, max(period, minPeriod))
}

// Option changes how a controller works; see the functions that return one.
type Option func(nc *NodeController)

// FailedNode is a node that is not Ready.
type FailedNode struct {
	Name string
	UID  types.UID
	// Status of the Ready condition: False, or Unknown once the node has stopped
	// responding.
	Status v1.ConditionStatus
	// For is how long the node has failed, as this process observed it.
	For time.Duration
}

// WithContext ends the loops of Run, and all requests, when ctx ends. By default
// nothing ends them.
func WithContext(ctx context.Context) Option {
	return func(nc *NodeController) { nc.ctx = ctx }
}

// WithObserveOnly makes the controller write nothing. After each check of the
// nodes, report is called with all that fail at that time, or with none. It must
// not block, nor call the controller.
func WithObserveOnly(report func(failed []FailedNode)) Option {
	return func(nc *NodeController) { nc.report = report }
}

// WithEventRecorder sets where events about nodes and pods go. Without it there
// are none.
func WithEventRecorder(recorder record.EventRecorder) Option {
	return func(nc *NodeController) { nc.recorder = recorder }
}

// WithRegistry registers the metrics of the controller on registry.
func WithRegistry(registry metrics.KubeRegistry) Option {
	return func(nc *NodeController) { nc.registry = registry }
}

// parallelism is how many nodes, or pods of a node, are handled at once.
const parallelism = 16

// forEach calls f for all items, with bounded concurrency. It logs errors and continues.
func forEach[T any](nc *NodeController, what string, items []T, f func(item *T) error) {
	var group errgroup.Group
	group.SetLimit(parallelism)
	for i := range items {
		if nc.ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			_ = nc.logError(what, func() error { return f(&items[i]) })
			return nil
		})
	}
	_ = group.Wait() // every error is logged
}

// logError calls f, and logs and returns its error, including a panic such as a cloud provider's. It
// does not log errors after the context has ended.
func (nc *NodeController) logError(what string, f func() error) error {
	logger := klog.FromContext(nc.ctx)
	err := runner.Recover(logger.WithValues("during", what), nil, f)
	if err != nil && nc.ctx.Err() == nil {
		logger.Error(err, "Failed to "+what)
	}
	return err
}
