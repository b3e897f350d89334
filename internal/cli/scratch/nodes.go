package scratch

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/pager"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// ListNodes returns the working nodes that have all the drivers. It leaves out a cordoned node, on which its user may be working.
func ListNodes(ctx context.Context, client kubernetes.Interface, drivers []string) (candidates []*v1.Node, _ error) {
	nodes, nodesErr := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	csiNodes, csiNodesErr := client.StorageV1().CSINodes().List(ctx, metav1.ListOptions{})
	if err := cmp.Or(nodesErr, csiNodesErr); err != nil {
		return nil, fmt.Errorf("listing the nodes: %w", err)
	}

	plugins := map[string]*storagev1.CSINode{}
	for _, csiNode := range csiNodes.Items {
		plugins[csiNode.Name] = &csiNode
	}

	for _, node := range nodes.Items {
		lacksDriver := slices.ContainsFunc(drivers, func(wanted string) bool {
			return !kube.RunsDriver(plugins[node.Name], func(driver string) bool { return driver == wanted })
		})
		works := nodestate.Reported(&node).Ready() && CheckNotFenced(&node) == nil
		if works && !lacksDriver && !node.Spec.Unschedulable && node.Labels[v1.LabelOSStable] != string(v1.Windows) {
			candidates = append(candidates, &node)
		}
	}
	return candidates, nil
}

// CheckNotFenced fails during a real failover, whose fence the end of a test's fence could lift.
func CheckNotFenced(node *v1.Node) error {
	for key := range node.Annotations {
		if hold.IsKey(key) || strings.HasPrefix(key, hold.CutOffKey("")) {
			return fmt.Errorf("ha-sidecar has fenced or holds node %s (annotation %s); wait until that has ended", node.Name, key)
		}
	}
	return nil
}

// SortByDisturbance puts the nodes with the fewest stateful pods first. Among those a worker comes before a node of the
// control plane, since it may need a reboot. If its pods stop, the nodes of the drivers' leaders come last: without its leader,
// a driver attaches and fences nothing until a Lease has expired, which takes 137 s with Ceph.
func SortByDisturbance(ctx context.Context, client kubernetes.Interface, nodes []*v1.Node, stopsPods bool) error {
	holders, err := listLeaseHolders(ctx, client)
	if err != nil {
		return err
	}

	leaders, stateful, all := map[string]int{}, map[string]int{}, map[string]int{}
	err = pager.New(kube.Pages(client.CoreV1().Pods(metav1.NamespaceAll).List)).EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		if pod, isPod := obj.(*v1.Pod); isPod && !kube.Finished(pod) {
			all[pod.Spec.NodeName]++
			if len(kube.ClaimNames(pod)) > 0 {
				stateful[pod.Spec.NodeName]++
			}

			// A sidecar is named after its pod, or on the host's network after its node.
			leads := holders.HasAny(pod.Namespace+"/"+pod.Name, pod.Namespace+"/"+pod.Spec.NodeName)
			if stopsPods && leads && kube.HasAttacher(pod) {
				leaders[pod.Spec.NodeName]++
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("listing the pods: %w", err)
	}

	role := func(node *v1.Node) int {
		if IsControlPlane(node) {
			return 1
		}
		return 0
	}
	slices.SortFunc(nodes, func(a, b *v1.Node) int {
		return cmp.Or(leaders[a.Name]-leaders[b.Name], stateful[a.Name]-stateful[b.Name], role(a)-role(b), all[a.Name]-all[b.Name], cmp.Compare(a.Name, b.Name))
	})
	return nil
}

// IsControlPlane reports whether the node has the label that kubeadm, k3s and others give a node of the control plane.
func IsControlPlane(node *v1.Node) bool {
	return metav1.HasLabel(node.ObjectMeta, "node-role.kubernetes.io/control-plane")
}

// listLeaseHolders returns the holder of each Lease that is not a node's, as NAMESPACE/NAME.
func listLeaseHolders(ctx context.Context, client kubernetes.Interface) (sets.Set[string], error) {
	leases, err := client.CoordinationV1().Leases(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "metadata.namespace!=" + v1.NamespaceNodeLease})
	if err != nil {
		return nil, fmt.Errorf("listing the Leases: %w", err)
	}

	holders := sets.New[string]()
	for _, lease := range leases.Items {
		holders.Insert(lease.Namespace + "/" + ptr.Deref(lease.Spec.HolderIdentity, ""))
	}
	return holders, nil
}
