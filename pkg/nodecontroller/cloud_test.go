package nodecontroller

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	cloudprovider "k8s.io/cloud-provider"
)

func cloudController(c cloudprovider.Interface, matchRE string, server *cluster) *NodeController {
	return NewNodeController(c, matchRE, nil, nil, server, nil, 0, time.Minute)
}

// cloudNode was made for an instance, and has no kubelet yet.
func cloudNode(name string) *v1.Node {
	node := newNode(name, "")
	node.Spec.ProviderID = "fake://ext-" + name
	return node
}

// The capacity comes from staticResources.
func TestGetCloudNodesWithSpec(t *testing.T) {
	capacity := v1.ResourceList{v1.ResourceMemory: resource.MustParse("3Gi")}
	for name, machines := range map[string][]types.NodeName{
		"G1 no machines": nil, "G2 one": {"node0"}, "G3 two": {"node0", "node1"},
	} {
		t.Run(name, func(t *testing.T) {
			want := &v1.NodeList{}
			for _, machine := range machines {
				node := v1.Node{Spec: v1.NodeSpec{ProviderID: "fake://ext-" + string(machine)}, Status: v1.NodeStatus{Capacity: capacity}}
				node.Name = string(machine)
				want.Items = append(want.Items, node)
			}
			nc := NewNodeController(newCloud(machines...), ".*", nil, &NodeResources{capacity}, nil, nil, 0, time.Minute)
			got, err := nc.GetCloudNodesWithSpec()
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}

// An error comes with an empty list, which can be passed on.
func TestCloudsThatListNothing(t *testing.T) {
	broken := errors.New("broken")
	fails, without := newCloud("node0"), newCloud("node0")
	fails.Err, without.DisableInstances = broken, true
	for name, c := range map[string]struct {
		cloud cloudprovider.Interface
		want  error
	}{
		"no cloud":        {nil, ErrCloudInstance},
		"no instances":    {without, ErrCloudInstance},
		"no lister":       {newCloud("node0").Cloud, ErrCloudInstance},
		"the cloud fails": {fails, broken},
	} {
		t.Run(name, func(t *testing.T) {
			server := newCluster(t, cloudNode("node1"))
			nc := cloudController(c.cloud, ".*", server)
			nodes, err := nc.GetCloudNodesWithSpec()
			if nodes == nil || len(nodes.Items) > 0 || !errors.Is(err, c.want) {
				t.Errorf("GetCloudNodesWithSpec() = %v, %v, want an empty list and %v", nodes, err, c.want)
			}
			if err := nc.SyncCloudNodes(); !errors.Is(err, c.want) {
				t.Errorf("SyncCloudNodes() = %v, want %v", err, c.want)
			}
			server.want()
		})
	}
}

// A node is deleted only if it does not respond and the cloud confirms that its instance
// is gone. Then its pods are listed too, in the same call.
func TestSyncCloudNodes(t *testing.T) {
	for name, c := range map[string]struct {
		existing []runtime.Object
		machines []types.NodeName
		matchRE  string
		want     []string
	}{
		"C1 nothing to do": {
			existing: []runtime.Object{cloudNode("node0")}, machines: []types.NodeName{"node0"},
			want: []string{"list nodes"},
		},
		"C2 one is new": {
			existing: []runtime.Object{cloudNode("node0")}, machines: []types.NodeName{"node0", "node1"},
			want: []string{"create nodes node1", "list nodes"},
		},
		"C3 one is gone": {
			existing: []runtime.Object{cloudNode("node0"), cloudNode("node1")}, machines: []types.NodeName{"node0"},
			want: []string{"delete nodes node1", "list nodes", "list pods"},
		},
		"C4 one does not match": {
			existing: []runtime.Object{cloudNode("node0")}, machines: []types.NodeName{"node0", "node1", "fake"}, matchRE: "node[0-9]+",
			want: []string{"create nodes node1", "list nodes"},
		},
		"capitals": {
			existing: []runtime.Object{cloudNode("node0")}, machines: []types.NodeName{"NODE0", "NODE1"},
			want: []string{"create nodes node1", "list nodes"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := newCluster(t, c.existing...)
			nc := cloudController(newCloud(c.machines...), c.matchRE+".*", server)
			must(t, nc.SyncCloudNodes())
			server.want(c.want...)
			if name[:2] == "C2" && server.node("node1").Spec.ProviderID != "fake://ext-node1" {
				t.Errorf("node1 has the provider ID %q", server.node("node1").Spec.ProviderID)
			}
			// Once is enough.
			must(t, nc.SyncCloudNodes())
			server.want("list nodes")
		})
	}
}

func TestSyncCloudNodesDeletePods(t *testing.T) {
	for name, c := range map[string]struct {
		machines []types.NodeName
		pod      *v1.Pod
		want     []string
	}{
		"D1 no node is deleted": {[]types.NodeName{"node0", "node1"}, newPod("pod0", "node0"), nil},
		"D2 with its pod":       {[]types.NodeName{"node0"}, newPod("pod0", "node1"), []string{"delete pods pod0", "list pods"}},
		"D3 without another's":  {[]types.NodeName{"node0"}, newPod("pod0", "node0"), []string{"list pods"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := newCluster(t, cloudNode("node0"), cloudNode("node1"), c.pod)
			must(t, cloudController(newCloud(c.machines...), ".*", server).SyncCloudNodes())
			if diff := cmp.Diff(c.want, server.removals(), equateEmpty); diff != "" {
				t.Errorf("requests (-want +got):\n%s", diff)
			}
		})
	}
}

// An empty list from the cloud deletes no node that may be running.
func TestNodesThatAreNotListedStay(t *testing.T) {
	ready, notReady, unknown := cloudNode("node0"), cloudNode("node0"), cloudNode("node0")
	ready.Status = newNode("", v1.ConditionTrue).Status
	notReady.Status = newNode("", v1.ConditionFalse).Status
	unknown.Status = newNode("", v1.ConditionUnknown).Status
	exists := newCloud()
	exists.ExistsByProviderID = true
	for name, c := range map[string]struct {
		node  *v1.Node
		cloud cloud
		want  []string
	}{
		"the node is Ready":               {ready, newCloud(), []string{"list nodes"}},
		"its kubelet posts NotReady":      {notReady, newCloud(), []string{"list nodes"}},
		"its instance exists":             {unknown, exists, []string{"list nodes"}},
		"it has stopped, and is gone too": {unknown, newCloud(), []string{"delete nodes node0", "delete pods pod0", "list nodes", "list pods"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := newCluster(t, c.node, newPod("pod0", "node0"))
			must(t, cloudController(c.cloud, ".*", server).SyncCloudNodes())
			server.want(c.want...)
		})
	}
}

func TestPodsStayIfTheirNodeCannotBeDeleted(t *testing.T) {
	server := newCluster(t, cloudNode("node0"), newPod("pod0", "node0"))
	server.PrependReactor("delete", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("refused")
	})
	must(t, cloudController(newCloud(), ".*", server).SyncCloudNodes())
	server.want("delete nodes node0", "list nodes")
}

// The kubelet may return between the list and the deletion, or register a new Node.
func TestOnlyTheNodeThatWasCheckedIsDeleted(t *testing.T) {
	node := cloudNode("node0")
	server := newCluster(t, node)
	must(t, cloudController(newCloud(), ".*", server).SyncCloudNodes())
	for _, action := range server.Actions() {
		if deletion, ok := action.(clienttesting.DeleteActionImpl); ok {
			want := &metav1.Preconditions{UID: &node.UID, ResourceVersion: &node.ResourceVersion}
			if diff := cmp.Diff(want, deletion.DeleteOptions.Preconditions); diff != "" {
				t.Errorf("preconditions (-want +got):\n%s", diff)
			}
			return
		}
	}
	t.Error("the node was not deleted")
}

// NotFound for another cloud's instance proves nothing.
func TestKK71562_NotFoundForAForeignProviderID(t *testing.T) {
	for _, id := range []string{"", "other://ext-node0", "ext-node0"} {
		for _, v2 := range []bool{false, true} {
			node := cloudNode("node0")
			node.Spec.ProviderID = id
			server, c := newCluster(t, node), newCloud()
			c.EnableInstancesV2 = v2
			must(t, cloudController(c, ".*", server).SyncCloudNodes())
			server.want("list nodes")
		}
	}
}

// Only the typed InstanceNotFound means that the instance is gone.
func TestCPA1471_NotFoundAsAnError(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		gone bool
	}{
		"typed":   {cloudprovider.InstanceNotFound, true},
		"wrapped": {errors.Join(errors.New("ext-node0"), cloudprovider.InstanceNotFound), true},
		"text":    {errors.New("instance not found"), false},
		"timeout": {context.DeadlineExceeded, false},
	} {
		for _, v2 := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				server, provider := newCluster(t, cloudNode("node0")), newCloud()
				provider.EnableInstancesV2, provider.ErrByProviderID = v2, c.err
				must(t, cloudController(provider, ".*", server).SyncCloudNodes())
				want := []string{"list nodes"}
				if c.gone {
					want = []string{"delete nodes node0", "list nodes", "list pods"}
				}
				server.want(want...)
			})
		}
	}
}

func TestPopulateNodeAddresses(t *testing.T) {
	address := []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "1.2.3.4"}}
	for name, c := range map[string]struct {
		err  error
		want []v1.NodeAddress
	}{
		"P1 the cloud's":     {nil, address},
		"P2 the cloud fails": {ErrQueryIPAddress, nil},
	} {
		t.Run(name, func(t *testing.T) {
			provider := newCloud()
			provider.Addresses, provider.Err = address, c.err
			nodes, err := cloudController(provider, ".*", nil).PopulateAddresses(listOf("node0", "node1"))
			must(t, err)
			for _, node := range nodes.Items {
				if diff := cmp.Diff(c.want, node.Status.Addresses); diff != "" {
					t.Errorf("%s (-want +got):\n%s", node.Name, diff)
				}
			}
		})
	}
}

func TestPopulateAddressesWithoutACloud(t *testing.T) {
	dns := func(nc *NodeController) {
		nc.lookupIP = func(_ context.Context, _, host string) ([]net.IP, error) {
			return map[string][]net.IP{"node0": {net.IPv4(10, 0, 0, 1), net.IPv4(10, 0, 0, 2)}}[host], nil
		}
	}
	nodes, err := NewNodeController(nil, "", nil, nil, nil, nil, 0, time.Minute, dns).PopulateAddresses(listOf("node0", "fd00::1", "node1"))
	must(t, err)
	for i, want := range []string{"10.0.0.1", "fd00::1", ""} {
		got := ""
		for _, a := range nodes.Items[i].Status.Addresses {
			got += a.Address
		}
		if got != want {
			t.Errorf("%s has the address %q, want %q", nodes.Items[i].Name, got, want)
		}
	}
}
