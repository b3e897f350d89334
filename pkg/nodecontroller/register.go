package nodecontroller

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	cloudprovider "k8s.io/cloud-provider"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
)

// GetStaticNodesWithSpec returns the configured nodes, with name and capacity.
func (nc *NodeController) GetStaticNodesWithSpec() (*v1.NodeList, error) {
	list := &v1.NodeList{}
	for _, name := range nc.nodes {
		list.Items = append(list.Items, nc.newNode(name))
	}
	return list, nil
}

// newNode returns a Node to register. The API accepts only names in lower case,
// and those of a cloud may have capitals.
func (nc *NodeController) newNode(name string) v1.Node {
	node := v1.Node{ObjectMeta: metav1.ObjectMeta{Name: strings.ToLower(name)}}
	if nc.staticResources != nil {
		node.Status.Capacity = nc.staticResources.Capacity.DeepCopy()
	}
	return node
}

// RegisterNodes creates the given nodes, in at most retryCount rounds with
// retryInterval between them. A node that exists is registered, and stays as it is.
func (nc *NodeController) RegisterNodes(nodes *v1.NodeList, retryCount int, retryInterval time.Duration) error {
	pending := slices.Clone(nodes.Items)
	for round := 0; len(pending) > 0; round++ {
		if round >= retryCount {
			return ErrRegistration
		}
		if round > 0 && !runner.Sleep(nc.ctx, clock.RealClock{}, retryInterval) {
			return fmt.Errorf("registering nodes: %w", context.Cause(nc.ctx))
		}
		pending = slices.DeleteFunc(pending, func(node v1.Node) bool {
			return nc.logError("register a node", func() error { return nc.createNode(node) }) == nil
		})
	}
	return nil
}

func (nc *NodeController) createNode(node v1.Node) error {
	node.Name = strings.ToLower(node.Name)
	err := nc.write(func(ctx context.Context) error {
		_, err := nc.kubeClient.CoreV1().Nodes().Create(ctx, &node, metav1.CreateOptions{})
		return err
	})
	if err == nil || apierrors.IsAlreadyExists(err) {
		return nil
	}
	return fmt.Errorf("creating node %s: %w", node.Name, err)
}

// PopulateAddresses sets the addresses of nodes from the cloud or, without a cloud, by resolving their
// names. A node keeps its addresses if that fails.
func (nc *NodeController) PopulateAddresses(nodes *v1.NodeList) (*v1.NodeList, error) {
	find := nc.resolve
	if nc.hasCloud() {
		instances, ok := nc.cloud.Instances()
		if !ok {
			return nodes, ErrCloudInstance
		}
		find = func(node *v1.Node) ([]v1.NodeAddress, error) { return nc.cloudAddresses(instances, node) }
	}
	forEach(nc, "find the addresses of a node", nodes.Items, func(node *v1.Node) error {
		addresses, err := find(node)
		if err != nil {
			return fmt.Errorf("node %s: %w", node.Name, err)
		}
		node.Status.Addresses = addresses
		return nil
	})
	return nodes, nil
}

// cloudAddresses prefers the provider ID, because the cloud's name may contain capitals.
func (nc *NodeController) cloudAddresses(instances cloudprovider.Instances, node *v1.Node) ([]v1.NodeAddress, error) {
	if node.Spec.ProviderID != "" {
		return instances.NodeAddressesByProviderID(nc.ctx, node.Spec.ProviderID)
	}
	return instances.NodeAddresses(nc.ctx, types.NodeName(node.Name))
}

func (nc *NodeController) resolve(node *v1.Node) ([]v1.NodeAddress, error) {
	ip := net.ParseIP(node.Name)
	if ip == nil {
		found, err := nc.lookupIP(nc.ctx, "ip", node.Name)
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			return nil, ErrQueryIPAddress
		}
		ip = found[0]
	}
	return []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: ip.String()}}, nil
}
