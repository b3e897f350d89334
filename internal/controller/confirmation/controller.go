// Package confirmation ends a user's confirmation that a machine is off. kubectl ha-sidecar confirm-off sets the taint
// out-of-service for one boot of a node. This controller removes it when the node has booted again, or turns out to run.
package confirmation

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

// Controller removes the taint of confirm-off from nodes that run. Several may run at once, since each patch is conditional.
type Controller struct {
	client   kubernetes.Interface
	nodes    cache.SharedIndexInformer
	recorder record.EventRecorder
	queue    *workqueue.Queue[string]
}

// New requests the informer, which the caller starts.
func New(client kubernetes.Interface, nodes coreinformers.NodeInformer, recorder record.EventRecorder, clk clock.WithTicker) *Controller {
	return &Controller{client, nodes.Informer(), recorder, workqueue.New[string]("", clk)}
}

// Run returns ctx's error when ctx ends.
func (c *Controller) Run(ctx context.Context) error {
	c.queue.Start()
	context.AfterFunc(ctx, c.queue.ShutDown)

	handler, err := c.nodes.AddEventHandler(kube.OnChange(func(_, node *v1.Node) {
		if node != nil && slices.ContainsFunc(node.Spec.Taints, nodestate.IsConfirmation) {
			c.queue.Add(node.Name)
		}
	}))
	if err != nil {
		return fmt.Errorf("watching the nodes: %w", err)
	}
	defer func() { _ = c.nodes.RemoveEventHandler(handler) }()

	for name := range c.queue.Items(ctx) {
		if err := c.reconcile(ctx, name); err != nil {
			klog.FromContext(ctx).Error(err, "Failed to remove the taint of confirm-off, retrying", "node", name)
			c.queue.AddAfter(name, retryAfter)
		}
	}
	return ctx.Err()
}

func (c *Controller) reconcile(ctx context.Context, name string) error {
	cached, _, _ := c.nodes.GetStore().GetByKey(name)
	node, exists := cached.(*v1.Node)
	if !exists {
		return nil
	}

	i := slices.IndexFunc(node.Spec.Taints, nodestate.IsConfirmation)
	if i < 0 {
		return nil
	}

	// The confirmation holds for the boot that it names, until that boot reports again.
	state := nodestate.Reported(node)
	sameBoot := nodestate.ConfirmedBoot(node.Spec.Taints[i]) == state.BootID
	if sameBoot && !state.KubeletReports() {
		return nil
	}

	patch := nodepatch.New(node)
	patch.RequireVersion()
	patch.SetTaints(slices.Delete(slices.Clone(node.Spec.Taints), i, i+1))
	if _, err := patch.Apply(ctx, c.client.CoreV1().Nodes()); err != nil {
		return fmt.Errorf("patching the Node: %w", err)
	}

	if sameBoot {
		c.recorder.Event(kube.NodeReference(name), v1.EventTypeWarning, EventWrong,
			"The node was confirmed off, but responds without having booted, so its taint out-of-service was removed. Two nodes may have written to its volumes: switch the machine off now, and check their data")
		return nil
	}
	c.recorder.Event(kube.NodeReference(name), v1.EventTypeNormal, EventEnded, "The node has booted since it was confirmed off, so its taint out-of-service was removed")
	return nil
}
