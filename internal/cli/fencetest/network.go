package fencetest

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// fenceOwner keeps the test's NetworkFence objects apart from the leader's.
const fenceOwner = "fence-test"

// chooseAddresses returns what the leader would block. It spares every other node, even one that has failed.
func (t *test) chooseAddresses(ctx context.Context, node *v1.Node, driver string) ([]string, error) {
	stated, _ := fenceaddress.Parse(t.installedFlag("fence-addresses")) // the leader would not run with an invalid one
	published, publishedErr := fenceaddress.List(ctx, t.dynamic, driver)
	nodes, nodesErr := t.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	csiNodes, csiNodesErr := t.client.StorageV1().CSINodes().List(ctx, metav1.ListOptions{})
	if err := cmp.Or(ignoreNotFound(publishedErr), nodesErr, csiNodesErr); err != nil {
		return nil, fmt.Errorf("reading the addresses of the nodes: %w", err)
	}
	reports := map[string]*storagev1.CSINode{}
	for _, csiNode := range csiNodes.Items {
		reports[csiNode.Name] = &csiNode
	}
	var all []fenceaddress.Node
	for _, other := range nodes.Items {
		all = append(all, fenceaddress.Of(&other, reports[other.Name], stated, published[other.Name]))
	}
	own := fenceaddress.Of(node, reports[node.Name], stated, published[node.Name])
	t.guessesAddresses = !own.IsComplete()
	return fenceaddress.Choose(own, all, func(string) (bool, error) { return true, nil })
}

// planNetworkFence returns the fence of a node for a volume, or why it could not be set. It changes nothing.
func (t *test) planNetworkFence(ctx context.Context, node *v1.Node, source *v1.CSIPersistentVolumeSource) (volume.NetworkFence, error) {
	fence, err := addonsfence.FenceOf(node, source)
	if err != nil {
		return fence, fmt.Errorf("the volume cannot be fenced: %w", err)
	}
	fence.CIDRs, err = t.chooseAddresses(ctx, node, fence.Driver)
	if err != nil {
		return fence, err
	}

	driver := addonsfence.New(t.dynamic, fenceOwner)
	return fence, cmp.Or(driver.Refresh(ctx), driver.Check(fence), driver.CheckSoleOwner(ctx, fence))
}

// setNetworkFence checks the node again, since the writer may have taken minutes to start.
func (t *test) setNetworkFence(ctx context.Context, source *v1.CSIPersistentVolumeSource) error {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	node, err := t.getNode(ctx, t.record.Node)
	if err != nil {
		return err
	}

	fence, err := t.planNetworkFence(ctx, node, source)
	if err != nil {
		return err
	}

	// The scratch volume may have other credentials than the class has suggested.
	if err := t.probe(ctx, fence); err != nil {
		return err
	}
	if err := t.checkDrained(ctx, node); err != nil {
		return err
	}
	if t.guessesAddresses {
		t.Step("Warning: node %s may have further addresses, which no pass rules out; %s", node.Name, fenceaddress.StateAddresses)
	}

	// The record comes first, so that --cleanup lifts the fence if this command is killed.
	t.record.Network = &fence
	if err := t.storeRecord(ctx); err != nil {
		return err
	}

	t.Step("Waiting for the storage to block %s", strings.Join(fence.CIDRs, ", "))
	err = addonsfence.New(t.dynamic, fenceOwner).Fence(ctx, fence)
	if apierrors.IsForbidden(err) {
		t.record.Network = nil // the user may list the objects, and so has failed to create one
	}
	return err
}

// liftNetworkFence needs the writer's pod to be gone.
func (t *test) liftNetworkFence(ctx context.Context) error {
	if t.record.Network == nil {
		return nil
	}
	if err := t.awaitUnmounted(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	node, err := t.getNode(ctx, t.record.Node)
	if err != nil {
		return err
	}

	// A real failover may have fenced the node meanwhile, and lifting this fence could end that one too.
	driver := addonsfence.New(t.dynamic, fenceOwner)
	fence := *t.record.Network
	if err := cmp.Or(scratch.CheckNotFenced(node), driver.CheckSoleOwner(ctx, fence)); err != nil {
		return err
	}

	t.Step("Waiting for the storage to allow %s again", strings.Join(fence.CIDRs, ", "))
	if err := driver.Unfence(ctx, fence); err != nil {
		return fmt.Errorf("lifting the network fence: %w", err)
	}
	t.record.Network = nil
	return t.storeRecord(ctx)
}
