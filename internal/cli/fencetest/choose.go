package fencetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// nodesTried bounds the nodes whose drain is tried as a dry run.
const nodesTried = 10

// chooseNode returns the writer's node: the one that is named, or else the one whose drain disturbs least.
func (r *run) chooseNode(ctx context.Context, drainer drain.Drainer, tests []*test) (*v1.Node, error) {
	if r.node != "" {
		node, err := tests[0].getNode(ctx, r.node)
		if err != nil {
			return nil, err
		}
		if !nodestate.Reported(node).Ready() {
			return nil, fmt.Errorf("node %s is not Ready", node.Name)
		}
		return node, checkNotFenced(node)
	}

	nodes, err := r.listCandidates(ctx, tests)
	if err != nil {
		return nil, err
	}
	if len(nodes) < 2 {
		return nil, errors.New("the test needs two Ready nodes that are not cordoned and have the drivers of all its classes; name one StorageClass, or a node with --node")
	}
	if err := r.sortByDisturbance(ctx, nodes); err != nil {
		return nil, err
	}

	for _, node := range nodes[:min(len(nodes), nodesTried)] {
		if err := drainer.Check(ctx, node.Name); err == nil {
			return node, nil
		}
	}

	// If each drain is refused now, the first one is tried anyway. An operator may react to the cordon.
	return nodes[0], nil
}

// listCandidates leaves out a cordoned node, on which its user may be working.
func (r *run) listCandidates(ctx context.Context, tests []*test) (candidates []*v1.Node, _ error) {
	nodes, nodesErr := r.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	csiNodes, csiNodesErr := r.client.StorageV1().CSINodes().List(ctx, metav1.ListOptions{})
	if err := cmp.Or(nodesErr, csiNodesErr); err != nil {
		return nil, fmt.Errorf("listing the nodes: %w", err)
	}

	plugins := map[string]*storagev1.CSINode{}
	for _, csiNode := range csiNodes.Items {
		plugins[csiNode.Name] = &csiNode
	}

	for _, node := range nodes.Items {
		lacksDriver := slices.ContainsFunc(tests, func(t *test) bool {
			return !kube.RunsDriver(plugins[node.Name], func(driver string) bool { return driver == classfence.DriverOf(t.class) })
		})
		works := nodestate.Reported(&node).Ready() && checkNotFenced(&node) == nil
		if works && !lacksDriver && !node.Spec.Unschedulable && node.Labels[v1.LabelOSStable] != string(v1.Windows) {
			candidates = append(candidates, &node)
		}
	}
	return candidates, nil
}

// sortByDisturbance puts the nodes with the fewest stateful pods first. Among those a worker comes before a node of the
// control plane, since it may need a reboot.
func (r *run) sortByDisturbance(ctx context.Context, nodes []*v1.Node) error {
	stateful, all := map[string]int{}, map[string]int{}
	err := pager.New(kube.Pages(r.client.CoreV1().Pods(metav1.NamespaceAll).List)).EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		if pod, isPod := obj.(*v1.Pod); isPod && !kube.Finished(pod) {
			all[pod.Spec.NodeName]++
			if len(kube.ClaimNames(pod)) > 0 {
				stateful[pod.Spec.NodeName]++
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("listing the pods: %w", err)
	}

	role := func(node *v1.Node) int {
		if metav1.HasLabel(node.ObjectMeta, "node-role.kubernetes.io/control-plane") {
			return 1
		}
		return 0
	}
	slices.SortFunc(nodes, func(a, b *v1.Node) int {
		return cmp.Or(stateful[a.Name]-stateful[b.Name], role(a)-role(b), all[a.Name]-all[b.Name], cmp.Compare(a.Name, b.Name))
	})
	return nil
}
