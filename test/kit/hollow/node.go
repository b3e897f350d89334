// Package hollow is a provider of pkg/kri/agent without processes and mounts, so that one
// process can be thousands of nodes.
//
// A hollow node does to the API server what a kubelet does. It renews its Lease, has a CSINode,
// lists a volume in status.volumesInUse from before a pod starts until after it has stopped,
// and reports a pod as Running only when all its volumes are attached.
package hollow

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/retry"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
)

// Config configures a Node. All but Agent.Name can be the same for all nodes of a process.
type Config struct {
	// Agent has the node's name and intervals. New sets its client and providers.
	Agent agent.Config
	// REST configures the connection to the API server.
	REST *rest.Config
	// Driver is the CSI driver in the node's CSINode. Volumes of others are ignored.
	Driver  string
	Claims  corelisters.PersistentVolumeClaimLister
	Volumes corelisters.PersistentVolumeLister
}

// Node is one hollow node.
type Node struct {
	cfg   Config
	agent *agent.Agent
	pods  *podProvider
	off   atomic.Bool
}

// New validates cfg. It makes no request.
func New(cfg Config) (n *Node, err error) {
	if cfg.REST == nil || cfg.Driver == "" || cfg.Claims == nil || cfg.Volumes == nil {
		return nil, errors.New("a hollow node needs REST, Driver, Claims and Volumes")
	}
	n = &Node{cfg: cfg}
	n.pods = &podProvider{node: n, pods: map[types.UID]pod{}}
	config := rest.CopyConfig(cfg.REST)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return powerSwitch{next, &n.off} })
	a := &n.cfg.Agent
	if a.Client, err = kubernetes.NewForConfig(config); err != nil {
		return nil, fmt.Errorf("making the client of node %s: %w", a.Name, err)
	}
	a.NodeProvider, a.PodProvider, a.OnNodeStatus, a.KeepPods = nodeProvider{n.pods}, n.pods, n.pods.acknowledge, true
	if n.agent, err = agent.New(*a); err != nil {
		return nil, err
	}
	return n, nil
}

// Run runs the node until ctx ends, then powers it off without notifying the API server. A later Node with
// the same name resumes the pods that are reported as Running.
func (n *Node) Run(ctx context.Context) error {
	if !retry.Until(ctx, clock.RealClock{}, "Reading the node failed, will retry", n.inherit) {
		return nil
	}
	agentCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan error, 1)
	go func() { done <- n.agent.Run(agentCtx) }()
	select {
	case <-n.Registered():
		retry.Until(ctx, clock.RealClock{}, "Creating the CSINode failed, will retry", n.createCSINode)
	case <-ctx.Done():
	}
	<-ctx.Done()
	n.off.Store(true)
	stop()
	return <-done
}

// Registered is closed once the Node object exists and is Ready.
func (n *Node) Registered() <-chan struct{} { return n.agent.Registered() }

// inherit keeps the volumes of an earlier run in use until its pods are known again.
func (n *Node) inherit(ctx context.Context) error {
	node, err := n.cfg.Agent.Client.CoreV1().Nodes().Get(ctx, n.cfg.Agent.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err == nil {
		n.pods.inherited = node.Status.VolumesInUse
	}
	return err
}

func (n *Node) createCSINode(ctx context.Context) error {
	client, name := n.cfg.Agent.Client, n.cfg.Agent.Name
	node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	_, err = client.StorageV1().CSINodes().Create(ctx, &storagev1.CSINode{
		ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: name, UID: node.UID}}},
		Spec:       storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: n.cfg.Driver, NodeID: name}}},
	}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// powerSwitch keeps the agent from reporting its shutdown.
type powerSwitch struct {
	next http.RoundTripper
	off  *atomic.Bool
}

func (s powerSwitch) RoundTrip(request *http.Request) (*http.Response, error) {
	if s.off.Load() {
		return nil, errors.New("the node is powered off")
	}
	return s.next.RoundTrip(request)
}

// nodeProvider implements kri.NodeProvider.
type nodeProvider struct{ pods *podProvider }

func (nodeProvider) Ping(context.Context) error                              { return nil }
func (nodeProvider) SetStatusUpdateCallback(context.Context, func(*v1.Node)) {}

func (p nodeProvider) ConfigureNode(_ context.Context, name string) *v1.Node {
	capacity := v1.ResourceList{
		v1.ResourceCPU: resource.MustParse("32"), v1.ResourceMemory: resource.MustParse("128Gi"), v1.ResourcePods: resource.MustParse("110"),
	}
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Labels: map[string]string{v1.LabelHostname: name, v1.LabelOSStable: "linux"},
			Annotations: map[string]string{"volumes.kubernetes.io/controller-managed-attach-detach": "true"},
		},
		Status: v1.NodeStatus{
			Capacity: capacity, Allocatable: capacity, VolumesInUse: p.pods.inUse(),
			// It never changes, because a hollow node keeps its pods when it starts again.
			NodeInfo: v1.NodeSystemInfo{BootID: "hollow"},
		},
	}
}

func (p nodeProvider) RefreshNodeStatus(_ context.Context, status *v1.NodeStatus) bool {
	before := status.VolumesInUse
	status.VolumesInUse = p.pods.inUse()
	return !slices.Equal(before, status.VolumesInUse)
}
