package confirmoff

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/workqueue"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodepatch"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const retryAfter = 5 * time.Second

// Remover removes the taint of confirm-off from nodes that run. Several may run at once, since each patch is conditional.
type Remover struct {
	client   kubernetes.Interface
	nodes    cache.SharedIndexInformer
	recorder record.EventRecorder
	queue    *workqueue.Queue[string]
}

// NewRemover requests the informer, which the caller starts.
func NewRemover(client kubernetes.Interface, nodes coreinformers.NodeInformer, recorder record.EventRecorder, clk clock.WithTicker) *Remover {
	return &Remover{client, nodes.Informer(), recorder, workqueue.New[string]("", clk)}
}

// Run returns ctx's error when ctx ends.
func (r *Remover) Run(ctx context.Context) error {
	r.queue.Start()
	context.AfterFunc(ctx, r.queue.ShutDown)
	handler, err := r.nodes.AddEventHandler(kube.OnChange(func(_, node *v1.Node) {
		if node != nil && slices.ContainsFunc(node.Spec.Taints, nodestate.IsConfirmation) {
			r.queue.Add(node.Name)
		}
	}))
	if err != nil {
		return fmt.Errorf("watching the nodes: %w", err)
	}
	defer func() { _ = r.nodes.RemoveEventHandler(handler) }()
	for name := range r.queue.Items(ctx) {
		if err := r.reconcile(ctx, name); err != nil {
			klog.FromContext(ctx).Error(err, "Failed to remove the taint of confirm-off, retrying", "node", name)
			r.queue.AddAfter(name, retryAfter)
		}
	}
	return ctx.Err()
}

func (r *Remover) reconcile(ctx context.Context, name string) error {
	cached, _, _ := r.nodes.GetStore().GetByKey(name)
	node, exists := cached.(*v1.Node)
	if !exists {
		return nil
	}
	i := slices.IndexFunc(node.Spec.Taints, nodestate.IsConfirmation)
	if i < 0 {
		return nil
	}
	state := nodestate.Reported(node)
	sameBoot := nodestate.ConfirmedBoot(node.Spec.Taints[i]) == state.BootID
	if sameBoot && !state.KubeletReports() {
		return nil
	}
	patch := nodepatch.New(node)
	patch.RequireVersion()
	patch.SetTaints(slices.Delete(slices.Clone(node.Spec.Taints), i, i+1))
	if _, err := patch.Apply(ctx, r.client.CoreV1().Nodes()); err != nil {
		return fmt.Errorf("patching the Node: %w", err)
	}
	if sameBoot {
		r.recorder.Event(kube.NodeReference(name), v1.EventTypeWarning, EventWrong,
			"The node was confirmed off, but responds without having booted, so its taint out-of-service was removed. Two nodes may have written to its volumes: switch the machine off now, and check their data")
		return nil
	}
	r.recorder.Event(kube.NodeReference(name), v1.EventTypeNormal, EventEnded, "The node has booted since it was confirmed off, so its taint out-of-service was removed")
	return nil
}
