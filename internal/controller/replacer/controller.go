package replacer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

const (
	// interval lets a successor be created and scheduled between two rounds.
	interval = 2 * time.Second
	// roundTimeout outlasts a dead webhook that fails open, for which the API server waits up to 30 seconds.
	roundTimeout = 40 * time.Second
)

// Config has what the controller needs.
type Config struct {
	// Plan returns the last plan. It names no pod before the informers have synced.
	Plan func() plan.Plan
	// StillFailed confirms the failure of a node with the API server.
	StillFailed func(ctx context.Context, node string) (bool, error)
	IsLeader    func() bool
	// Needs returns a function that recognizes the pods which the moves of some pods are known to need.
	Needs func(ctx context.Context, down []*v1.Pod) func(*v1.Pod) bool
	// CutOffNodes returns the nodes with a network fence, and whether the storage has acknowledged it. It may be nil.
	CutOffNodes func() map[string]bool
	// ControllerPlugins selects the pods that attach the volumes of the drivers with that fence.
	ControllerPlugins func([]*v1.Pod) []*v1.Pod
	// OptInOnly spares a pod unless it or its namespace has opted in.
	OptInOnly bool

	Client    kubernetes.Interface
	Informers informers.SharedInformerFactory
	Recorder  record.EventRecorder
	Registry  metrics.KubeRegistry
	Clock     clock.Clock
}

// Controller replaces the pods that a failover may be waiting for.
type Controller struct {
	cfg                     Config
	metrics                 *replacerMetrics
	nodes                   corelisters.NodeLister
	namespaces              corelisters.NamespaceLister
	podsByNode, podsByClaim kube.Index[v1.Pod]
	// failovers has the failover that is being followed on each node.
	failovers map[string]*progress
	// unblocked has, by node, the ReplicaSets whose controller plugins were deleted for its network fence.
	unblocked map[string]sets.Set[types.UID]

	mu sync.Mutex
	// noted has the pods that were down in any plan since the last round, by node.
	noted map[string]map[types.UID]*v1.Pod
}

// New registers indexes and metrics. The caller starts the informers.
func New(cfg Config) (c *Controller, err error) {
	core := cfg.Informers.Core().V1()
	c = &Controller{cfg: cfg, nodes: core.Nodes().Lister(), namespaces: core.Namespaces().Lister(), failovers: map[string]*progress{}, noted: map[string]map[types.UID]*v1.Pod{}}
	c.unblocked = map[string]sets.Set[types.UID]{}

	c.podsByNode, err = kube.PodsByNode(core.Pods().Informer())
	if err != nil {
		return nil, err
	}
	c.podsByClaim, err = kube.PodsByClaim(core.Pods().Informer())
	if err != nil {
		return nil, err
	}
	c.metrics, err = newMetrics(cfg.Registry)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Run follows the failovers until ctx ends.
func (c *Controller) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx).WithName("replacer")
	ctx = klog.NewContext(ctx, logger)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.cfg.Clock.After(interval):
		}
		if err := runner.Recover(logger, c.metrics.panics, func() error { return c.reconcile(ctx) }); err != nil {
			logger.Error(err, "Failed to replace pods, will retry")
		}
	}
}

// Note is called with each plan, since a whole move may fit between two rounds.
func (c *Controller) Note(latest plan.Plan) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for node, t := range latest.Nodes {
		for _, pod := range slices.Concat(t.Down, t.Leaving) {
			if c.noted[node] == nil {
				c.noted[node] = map[types.UID]*v1.Pod{}
			}
			c.noted[node][pod.UID] = pod
		}
	}
}

// awaitNoted adds the pods that were noted to the failovers of their nodes.
func (c *Controller) awaitNoted() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for node, pods := range c.noted {
		if c.failovers[node] == nil {
			c.failovers[node] = newProgress(c.cfg.Clock.Now())
		}
		maps.Copy(c.failovers[node].awaited, pods)
	}
	clear(c.noted)
}

func (c *Controller) reconcile(ctx context.Context) error {
	current := c.cfg.Plan()
	c.Note(current)
	c.awaitNoted()

	troubles := current.Nodes
	errs := []error{c.replaceBlockedControllers(ctx)}
	for node, p := range c.failovers {
		now := c.cfg.Clock.Now()
		p.observe(troubles[node], c.awaitsSuccessor, now)
		if len(p.awaited) == 0 {
			delete(c.failovers, node)
		} else if p.isOverdue(now) {
			errs = append(errs, c.replacePods(ctx, node, p, now))
		}
	}
	return errors.Join(errs...)
}

// replacePods sends one round of deletions side by side, since each may wait for a dead webhook.
func (c *Controller) replacePods(ctx context.Context, node string, p *progress, now time.Time) error {
	if p.needs == nil {
		p.needs = c.cfg.Needs(ctx, slices.Collect(maps.Values(p.awaited)))
	}

	pods := c.choose(node, p, now)
	if len(pods) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	allowed, err := c.mayActOn(ctx, node)
	if err != nil {
		return err
	}
	if !allowed {
		klog.FromContext(ctx).V(4).Info("Not replacing pods, because the node is paused, cordoned, deleted or back, too many nodes fail, or the lease is lost",
			"node", node, "pods", klog.KObjSlice(pods))
		return nil
	}

	deleted := make([]bool, len(pods))
	var requests sync.WaitGroup
	for i, pod := range pods {
		requests.Go(func() { deleted[i] = c.deletePod(ctx, pod) })
	}
	requests.Wait()

	for i, pod := range pods {
		p.tried[pod.UID] = now
		if deleted[i] {
			p.deleted[ownerOf(pod)]++
		}
	}
	return nil
}

// mayActOn reports whether pods of a node may be deleted now. It is checked before each round.
func (c *Controller) mayActOn(ctx context.Context, name string) (bool, error) {
	node, _ := c.nodes.Get(name)
	if node == nil {
		return false, nil // Kubernetes removes the pods of a deleted Node
	}

	// A user is working on the node, and its pods may come back with it.
	if _, paused := kube.Paused(node); paused || node.Spec.Unschedulable {
		return false, nil
	}

	failed, err := c.cfg.StillFailed(ctx, name)
	if err != nil {
		return false, fmt.Errorf("confirming the failure of node %s: %w", name, err)
	}

	// The pods of a node that is back work. In a mass failure they probably work too, and have nowhere to go.
	withinLimits := !c.cfg.Plan().MassFailure
	return failed && withinLimits && c.cfg.IsLeader(), nil
}

// deletePod leaves the pod its grace period, so the object stays until its kubelet or a fence has stopped it.
func (c *Controller) deletePod(ctx context.Context, pod *v1.Pod) (deleted bool) {
	err := c.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}})
	switch {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return false // the pod with this UID is gone already
	case err != nil:
		c.metrics.deletions.WithLabelValues("failed").Inc()
		c.cfg.Recorder.Eventf(pod, v1.EventTypeWarning, ReasonReplaceFailed,
			"The failover of node %s may need this pod elsewhere, but deleting it failed, retrying: %v. If a webhook on that node denies it, exempt this namespace from the webhook", pod.Spec.NodeName, err)
	default:
		c.metrics.deletions.WithLabelValues("ok").Inc()
		klog.FromContext(ctx).Info("Deleted a pod that the failover may need elsewhere", "pod", klog.KObj(pod), "node", pod.Spec.NodeName)
		c.cfg.Recorder.Eventf(pod, v1.EventTypeNormal, ReasonReplaced,
			"Deleted the pod so that its ReplicaSet replaces it: the failover of node %s makes no progress and may need it. Replicas on two nodes avoid this wait", pod.Spec.NodeName)
	}
	return err == nil
}
