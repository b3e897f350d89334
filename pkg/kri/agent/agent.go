package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
)

// LeftoverGrace is the grace period, in seconds, of containers whose pod is gone from the API
// server: another pod may already run in its place.
const LeftoverGrace int64 = 1

// Agent is one node. Run is all that a provider needs; the other methods help it to react
// sooner, or to mount volumes.
type Agent struct {
	cfg  Config
	node *nodeLoop
	pods *podLoop
}

// New validates cfg. It calls neither the providers nor the API server.
func New(cfg Config) (*Agent, error) {
	if err := cfg.complete(); err != nil {
		return nil, fmt.Errorf("configuring the node agent: %w", err)
	}
	a := &Agent{cfg: cfg}
	a.node, a.pods = newNodeLoop(&a.cfg), newPodLoop(&a.cfg, cfg.PodProvider)
	return a, nil
}

// Run runs the node until ctx ends, then posts Ready=False and stops the pods unless KeepPods is set. The
// Node and Lease are not deleted. Call it only once.
func (a *Agent) Run(ctx context.Context) error {
	if err := a.cfg.PodProvider.Start(ctx); err != nil {
		return fmt.Errorf("starting the pod provider: %w", err)
	}
	defer a.cfg.PodProvider.Stop()

	// The node outlives the pods: while they stop it keeps its Lease, and reports their volumes.
	nodeCtx, stopNode := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	group.Go(func() error { return a.node.Run(nodeCtx) })
	group.Go(func() error { return a.node.watch.Run(nodeCtx) })
	var err error
	select {
	case <-a.Registered(): // until then the name, and its pods, may be another machine's
		err = a.pods.Run(ctx)
	case <-ctx.Done():
	}
	err = errors.Join(err, a.shutdown(nodeCtx))
	stopNode()
	return errors.Join(err, group.Wait())
}

// shutdown stops the pods and reports the node as not Ready, within a deadline.
func (a *Agent) shutdown(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*(a.cfg.ShutdownGrace+a.cfg.APITimeout)) // Pods stop in two groups.
	defer cancel()
	a.node.stop()
	if !a.cfg.KeepPods {
		err = a.pods.shutdown(ctx)
	}
	ctx, cancel = context.WithTimeout(ctx, min(a.cfg.APITimeout, 5*time.Second))
	defer cancel()
	if err := a.ReportNode(ctx); err != nil {
		klog.FromContext(ctx).Info("Could not report the node's shutdown", "err", err)
	}
	return err
}

// Registered is closed once the Node exists with this agent's status.
func (a *Agent) Registered() <-chan struct{} { return a.node.registered }

// Node returns the Node as last watched, nil before the first, and a channel that is closed
// when there is a newer one. The caller must not change it.
func (a *Agent) Node() (*v1.Node, <-chan struct{}) { return a.node.watch.Node() }

// ReportNode refreshes the node's status, and returns when the API server has it. A volume must
// be in status.volumesInUse before it is mounted. The NodeProvider's methods must not call it.
func (a *Agent) ReportNode(ctx context.Context) error { return a.node.write(ctx, true) }

// PodChanged triggers a sync of the pod, for example after a container exits. It does not block.
func (a *Agent) PodChanged(uid types.UID) { a.pods.podChanged(uid) }

// PodState is a pod that the agent works on.
type PodState struct {
	// Pod is the object as last watched. The caller must not change it.
	Pod *v1.Pod
	// Phase is sync, terminating, terminated, finished or gone.
	Phase string
	// Gone is true if the API server no longer has the pod.
	Gone bool
}

// Pods lists the pods that the agent works on, in no order.
func (a *Agent) Pods() (pods []PodState) {
	for _, st := range a.pods.snapshot() {
		pods = append(pods, PodState{Pod: st.pod, Phase: string(st.phase), Gone: st.gone})
	}
	return pods
}

// RetryAfter wraps an error of a PodProvider, so that the call is repeated after delay, in place
// of the agent's own backoff.
func RetryAfter(err error, delay time.Duration) error {
	if err == nil || delay <= 0 {
		return err
	}
	return &retryError{err, delay}
}

type retryError struct {
	error
	after time.Duration
}

func (e *retryError) Unwrap() error { return e.error }
