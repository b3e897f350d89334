package nodecontroller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	cloudprovider "k8s.io/cloud-provider"
)

// InstanceLister lists the instances of a cloud whose names match filter, in the
// cloud's own syntax. k8s.io/cloud-provider has no such method: the value that a cloud
// returns for its Instances may implement it.
type InstanceLister interface {
	List(ctx context.Context, filter string) ([]types.NodeName, error)
}

func (nc *NodeController) listInstances() ([]types.NodeName, error) {
	if nc.cloud == nil {
		return nil, ErrCloudInstance
	}
	instances, ok := nc.cloud.Instances()
	lister, lists := instances.(InstanceLister)
	if !ok || !lists {
		return nil, ErrCloudInstance
	}
	names, err := lister.List(nc.ctx, nc.matchRE)
	if err != nil {
		return nil, fmt.Errorf("listing the cloud's instances: %w", err)
	}
	return names, nil
}

// GetCloudNodesWithSpec returns the cloud's instances as nodes, with name, capacity and
// provider ID. With an error the list is empty.
func (nc *NodeController) GetCloudNodesWithSpec() (*v1.NodeList, error) {
	list := &v1.NodeList{}
	names, err := nc.listInstances()
	for _, name := range names {
		list.Items = append(list.Items, nc.newCloudNode(name))
	}
	return list, err
}

func (nc *NodeController) newCloudNode(name types.NodeName) v1.Node {
	node := nc.newNode(string(name))
	_ = nc.logError("find the provider ID of an instance", func() (err error) {
		node.Spec.ProviderID, err = cloudprovider.GetInstanceProviderID(nc.ctx, nc.cloud, name)
		return err
	})
	return node
}

// SyncCloudNodes creates a Node for each cloud instance that has none, and deletes the Nodes and pods
// of instances that are gone. Absence from the list is not proof of that: the filter may be too narrow,
// or the list incomplete.
func (nc *NodeController) SyncCloudNodes() error {
	if nc.report != nil {
		return nil
	}
	instances, err := nc.listInstances()
	if err != nil {
		return err
	}
	nodes, err := nc.kubeClient.CoreV1().Nodes().List(nc.ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing nodes: %w", err)
	}
	known, listed := sets.New[string](), sets.New[string]()
	for i := range nodes.Items {
		known.Insert(nodes.Items[i].Name)
	}
	instances = slices.DeleteFunc(instances, func(name types.NodeName) bool {
		node := strings.ToLower(string(name))
		listed.Insert(node)
		return known.Has(node)
	})
	forEach(nc, "register an instance", instances, func(name *types.NodeName) error { return nc.createNode(nc.newCloudNode(*name)) })
	nodes.Items = slices.DeleteFunc(nodes.Items, func(node v1.Node) bool { return listed.Has(node.Name) })
	forEach(nc, "check the instance of a node", nodes.Items, nc.deleteIfGone)
	return nil
}

// deleteIfGone deletes a node that does not respond if the cloud no longer has its
// instance.
func (nc *NodeController) deleteIfGone(node *v1.Node) error {
	if ready := condition(node, v1.NodeReady); ready != nil && ready.Status != v1.ConditionUnknown {
		return nil // its kubelet is running, whatever the cloud reports
	}
	if exists, err := nc.instanceExists(node); err != nil || exists {
		return err
	}
	err := nc.write(func(ctx context.Context) error {
		return nc.kubeClient.CoreV1().Nodes().Delete(ctx, node.Name, metav1.DeleteOptions{
			// The version too: the kubelet may have returned meanwhile.
			Preconditions: &metav1.Preconditions{UID: &node.UID, ResourceVersion: &node.ResourceVersion},
		})
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("deleting node %s: %w", node.Name, err)
	}
	nc.event(node, v1.EventTypeNormal, ReasonNodeDeleted, "The node was deleted, since the cloud no longer has its instance %s", node.Spec.ProviderID)
	return nc.removePods(node, byDeletion, "")
}

// instanceExists reports whether the cloud has the node's instance, running or stopped. It returns true
// when uncertain.
func (nc *NodeController) instanceExists(node *v1.Node) (exists bool, err error) {
	if !strings.HasPrefix(node.Spec.ProviderID, nc.cloud.ProviderName()+"://") {
		return true, nil // it belongs to another cloud, or to none
	}
	if instances, ok := nc.cloud.InstancesV2(); ok {
		exists, err = instances.InstanceExists(nc.ctx, node)
	} else if instances, ok := nc.cloud.Instances(); ok {
		exists, err = instances.InstanceExistsByProviderID(nc.ctx, node.Spec.ProviderID)
	} else {
		return true, ErrCloudInstance
	}
	if errors.Is(err, cloudprovider.InstanceNotFound) {
		return false, nil
	}
	if err != nil {
		return true, fmt.Errorf("asking the cloud for instance %s: %w", node.Spec.ProviderID, err)
	}
	return exists, nil
}
