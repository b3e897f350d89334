package nodecontroller

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
)

func TestRegisterNodes(t *testing.T) {
	for name, c := range map[string]struct {
		nodes    []string
		existing []runtime.Object
		// refuse is asked for each request, by its number and the node's name.
		refuse  func(request int, node string) bool
		retries int
		want    []string // created or present
		asked   int
		err     error
	}{
		"R1 both are created at once": {nodes: []string{"node0", "node1"}, retries: 1, want: []string{"node0", "node1"}, asked: 2},
		"R2 names get lower case": {
			nodes: []string{"NODE0", "node1"}, retries: 1, want: []string{"node0", "node1"}, asked: 2,
			refuse: func(_ int, node string) bool { return node == "NODE0" },
		},
		"R3 no nodes, no requests": {retries: 1},
		"R4 the first two requests fail": {
			nodes: []string{"node0", "node1"}, retries: 10, want: []string{"node0", "node1"}, asked: 4,
			refuse: func(request int, _ string) bool { return request <= 2 },
		},
		"R5 one exists": {
			nodes: []string{"node0", "node1"}, existing: []runtime.Object{newNode("node1", v1.ConditionTrue)},
			retries: 10, want: []string{"node0", "node1"}, asked: 2,
		},
		"R6 one always fails": {
			nodes: []string{"node0", "node1"}, retries: 2, want: []string{"node1"}, asked: 3, err: ErrRegistration,
			refuse: func(_ int, node string) bool { return node == "node0" },
		},
		"no rounds": {nodes: []string{"node0"}, err: ErrRegistration},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, asked := newCluster(t, c.existing...), 0
				server.PrependReactor("create", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
					asked++
					node := action.(clienttesting.CreateAction).GetObject().(*v1.Node)
					refused := c.refuse != nil && c.refuse(asked, node.Name)
					return refused, nil, errors.New("refused")
				})
				nc := NewNodeController(nil, "", nil, nil, server, nil, 0, time.Minute)
				if err := nc.RegisterNodes(listOf(c.nodes...), c.retries, time.Second); !errors.Is(err, c.err) {
					t.Errorf("RegisterNodes() = %v, want %v", err, c.err)
				}
				if asked != c.asked {
					t.Errorf("%d requests, want %d", asked, c.asked)
				}
				all, err := server.Tracker().List(nodesResource, v1.SchemeGroupVersion.WithKind("Node"), "")
				must(t, err)
				got := namesOf(all.(*v1.NodeList))
				slices.Sort(got)
				if diff := cmp.Diff(append([]string{}, c.want...), got); diff != "" {
					t.Errorf("nodes (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestRegisteringEndsWithTheContext(t *testing.T) {
	server := newCluster(t)
	server.PrependReactor("create", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("refused")
	})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	nc := NewNodeController(nil, "", nil, nil, server, nil, 0, time.Minute, WithContext(ctx))
	if err := nc.RegisterNodes(listOf("node0"), 1000, time.Hour); !errors.Is(err, context.Canceled) {
		t.Errorf("RegisterNodes() = %v, want context.Canceled", err)
	}
}

func TestGetStaticNodesWithSpec(t *testing.T) {
	capacity := v1.ResourceList{v1.ResourceCPU: resource.MustParse("1")}
	for name, c := range map[string]struct {
		nodes     []string
		resources *NodeResources
	}{
		"S1 none":                  {resources: &NodeResources{capacity}},
		"S2 one":                   {nodes: []string{"node0"}, resources: &NodeResources{capacity}},
		"S3 two":                   {nodes: []string{"node0", "node1"}, resources: &NodeResources{capacity}},
		"without static resources": {nodes: []string{"node0"}},
	} {
		t.Run(name, func(t *testing.T) {
			want := listOf(c.nodes...)
			for i := range want.Items {
				if c.resources != nil {
					want.Items[i].Status.Capacity = capacity
				}
			}
			got, err := NewNodeController(nil, "", c.nodes, c.resources, nil, nil, 0, time.Minute).GetStaticNodesWithSpec()
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}
