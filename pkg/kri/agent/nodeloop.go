package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/retry"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
)

// nodeLoop drives a NodeProvider: it registers the node, keeps its Lease and
// writes its status.
type nodeLoop struct {
	cfg      *Config
	provider kri.NodeProvider
	watch    *nodeWatch
	// pushed is the status from the provider's callback, until it is written.
	pushed   atomic.Pointer[v1.NodeStatus]
	stopping atomic.Bool
	changed  chan struct{} // triggers a status write if the status has changed
	// outdated triggers a status write even without a change.
	outdated   chan struct{}
	registered chan struct{} // closed once the Node exists
	pinger     *pinger
	lease      *leaseKeeper

	// writing serialises writes, so that the newest list is always the last.
	writing   sync.Mutex
	status    *v1.NodeStatus // the provider's last status; nil if the node needs registering
	unwritten bool
	// ready is the agent's own Ready condition.
	ready v1.NodeCondition
}

func newNodeLoop(cfg *Config) *nodeLoop {
	l := &nodeLoop{
		cfg: cfg, provider: cfg.NodeProvider,
		changed: make(chan struct{}, 1), outdated: make(chan struct{}, 1), registered: make(chan struct{}),
		pinger: newPinger(cfg.NodeProvider, cfg.PingTimeout), lease: newLeaseKeeper(cfg),
	}
	l.watch = newNodeWatch(cfg, l.nodeGone, func() { trigger(l.changed) })
	return l
}

// Run registers the node and keeps it alive until ctx ends.
func (l *nodeLoop) Run(ctx context.Context) error {
	l.provider.SetStatusUpdateCallback(ctx, func(node *v1.Node) {
		if node != nil && !reflect.ValueOf(node.Status).IsZero() {
			l.pushed.Store(node.Status.DeepCopy())
		}
		trigger(l.changed)
	})
	if !retry.Until(ctx, l.cfg.Clock, "Registering the node failed, will retry", l.register) {
		return nil
	}
	klog.FromContext(ctx).Info("Registered the node", "node", l.cfg.Name)
	close(l.registered)
	var wg sync.WaitGroup
	wg.Go(func() { l.keepLease(ctx) })
	wg.Go(func() { l.keepStatus(ctx) })
	wg.Wait()
	return nil
}

// trigger wakes the receiver of a channel with capacity 1.
func trigger(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// stop makes the node not Ready, whatever the provider reports.
func (l *nodeLoop) stop() {
	l.stopping.Store(true)
	trigger(l.outdated)
}

// nodeGone triggers a new registration.
func (l *nodeLoop) nodeGone() {
	l.writing.Lock()
	l.status = nil
	l.writing.Unlock()
	trigger(l.changed)
}

// register creates or takes over the Node, and writes its status.
func (l *nodeLoop) register(ctx context.Context) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.registerLocked(ctx)
}

func (l *nodeLoop) registerLocked(ctx context.Context) error {
	want := l.provider.ConfigureNode(ctx, l.cfg.Name).DeepCopy()
	if want == nil || want.Name != l.cfg.Name {
		return fmt.Errorf("the provider's ConfigureNode must return a Node named %s", l.cfg.Name)
	}
	reqCtx, cancel := context.WithTimeout(ctx, l.cfg.APITimeout)
	defer cancel()
	_, err := l.cfg.Client.CoreV1().Nodes().Create(reqCtx, want, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		err = l.takeOver(reqCtx, want)
	}
	if err != nil {
		return fmt.Errorf("registering the node: %w", err)
	}
	return l.patchStatus(ctx, &want.Status)
}

// takeOver adds the provider's labels and annotations to a Node that exists, unless another
// machine is Ready under its name: both would run its pods.
func (l *nodeLoop) takeOver(ctx context.Context, want *v1.Node) error {
	nodes := l.cfg.Client.CoreV1().Nodes()
	node, err := nodes.Get(ctx, want.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if id := node.Status.NodeInfo.MachineID; id != "" && id != want.Status.NodeInfo.MachineID && readiness(node) == v1.ConditionTrue {
		return fmt.Errorf("machine %s is Ready as node %s: stop it, or choose another name", id, want.Name)
	}
	patch, err := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Labels: want.Labels, Annotations: want.Annotations}})
	if err == nil {
		_, err = nodes.Patch(ctx, want.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	}
	return err
}

// write brings the status up to date; unless forced, only a change is written.
func (l *nodeLoop) write(ctx context.Context, force bool) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.status == nil {
		return l.registerLocked(ctx)
	}
	pushed := l.pushed.Swap(nil)
	l.status = cmp.Or(pushed, l.status).DeepCopy()
	// A provider reports a change once, so it is kept until a write succeeds.
	if l.unwritten = l.provider.RefreshNodeStatus(ctx, l.status) || pushed != nil || force || l.unwritten; !l.unwritten {
		return nil
	}
	err := l.patchStatus(ctx, l.status)
	if apierrors.IsNotFound(err) {
		return l.registerLocked(ctx)
	}
	return err
}

// patchStatus writes only what is ours: conditions are merged by type, and
// volumesAttached is left out. l.writing is held.
func (l *nodeLoop) patchStatus(ctx context.Context, status *v1.NodeStatus) error {
	inUse := status.VolumesInUse
	if inUse == nil {
		inUse = []v1.UniqueVolumeName{} // Write the empty list explicitly.
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{
		"capacity": status.Capacity, "allocatable": status.Allocatable, "conditions": l.conditions(status), "daemonEndpoints": status.DaemonEndpoints,
		"addresses": status.Addresses, "nodeInfo": status.NodeInfo, "volumesInUse": inUse,
	}})
	if err != nil {
		return fmt.Errorf("encoding the node's status: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.APITimeout)
	defer cancel()
	if _, err := l.cfg.Client.CoreV1().Nodes().Patch(ctx, l.cfg.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
		return fmt.Errorf("writing the node's status: %w", err)
	}
	l.status, l.unwritten = status, false
	if l.cfg.OnNodeStatus != nil {
		l.cfg.OnNodeStatus(status)
	}
	return nil
}

// conditions are the provider's, with the agent's own Ready if they have none or the agent stops.
func (l *nodeLoop) conditions(status *v1.NodeStatus) []v1.NodeCondition {
	now := metav1.NewTime(l.cfg.Clock.Now())
	ready := v1.NodeCondition{Type: v1.NodeReady, Status: v1.ConditionTrue, Reason: "AgentReady", Message: "The node agent is ready", LastTransitionTime: now}
	if l.stopping.Load() {
		ready.Status, ready.Reason, ready.Message = v1.ConditionFalse, "AgentStopped", "The node agent was stopped"
	} else if slices.ContainsFunc(status.Conditions, isReady) {
		return status.Conditions
	}
	if l.ready.Status != ready.Status {
		l.ready = ready
	}
	l.ready.LastHeartbeatTime = now
	return append(slices.DeleteFunc(slices.Clone(status.Conditions), isReady), l.ready)
}

func isReady(c v1.NodeCondition) bool { return c.Type == v1.NodeReady }

// readiness is the status of the node's Ready condition; empty without one.
func readiness(node *v1.Node) v1.ConditionStatus {
	if i := slices.IndexFunc(node.Status.Conditions, isReady); i >= 0 {
		return node.Status.Conditions[i].Status
	}
	return ""
}

func (l *nodeLoop) keepStatus(ctx context.Context) {
	ticker := l.cfg.Clock.NewTicker(l.cfg.NodeStatusInterval)
	defer ticker.Stop()
	for {
		force := false
		select {
		case <-ctx.Done():
			return
		case <-l.changed:
		case <-l.outdated:
			force = true
		case <-ticker.C():
			// Skip the heartbeat while Ping fails.
			if force = l.pinger.ping(ctx) == nil; !force {
				continue
			}
		}
		retry.Until(ctx, l.cfg.Clock, "Writing the node's status failed, will retry", func(ctx context.Context) error { return l.write(ctx, force) })
	}
}

func (l *nodeLoop) keepLease(ctx context.Context) {
	ticker := l.cfg.Clock.NewTicker(l.cfg.LeaseRenewInterval)
	defer ticker.Stop()
	for {
		l.renewLease(ctx)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}

func (l *nodeLoop) renewLease(ctx context.Context) {
	if err := l.pinger.ping(ctx); err != nil {
		if ctx.Err() == nil {
			klog.FromContext(ctx).Info("Lease not renewed because the node's health check failed", "err", err)
		}
		return
	}
	reqCtx, cancel := context.WithTimeout(ctx, min(l.cfg.APITimeout, max(time.Second, l.cfg.LeaseRenewInterval)))
	defer cancel()
	switch err := l.lease.renew(reqCtx); {
	case err != nil && ctx.Err() == nil:
		klog.FromContext(ctx).Info("Lease not renewed", "err", err)
	case err == nil && l.watch.unreachable():
		trigger(l.outdated)
	case err == nil:
		trigger(l.changed)
	}
}
