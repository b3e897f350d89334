package nodecontroller

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func probing(server *cluster, k KubeletClient, timeout time.Duration) *NodeController {
	return NewNodeController(nil, "", nil, nil, server, k, 0, timeout, noDNS)
}

// Cordoning is a taint, not a condition.
func TestNodeConditionsCheck(t *testing.T) {
	for name, c := range map[string]struct {
		kubelets kubelets
		status   v1.ConditionStatus
		message  string
		cordoned bool
	}{
		"K1 healthy":             {kubelets{result: ProbeSuccess}, v1.ConditionTrue, "succeeded", false},
		"K2 unhealthy":           {kubelets{result: ProbeFailure}, v1.ConditionFalse, "not ok", false},
		"K3 no answer, cordoned": {kubelets{result: ProbeFailure, err: errors.New("Error")}, v1.ConditionUnknown, "error: Error", true},
	} {
		t.Run(name, func(t *testing.T) {
			node := newNode("node0", "")
			node.Spec.Unschedulable = c.cordoned
			got := probing(nil, &c.kubelets, time.Minute).DoCheck(node)
			if len(got) != 1 || got[0].Type != v1.NodeReady || got[0].Status != c.status || !strings.Contains(got[0].Message, c.message) ||
				got[0].LastHeartbeatTime.IsZero() || got[0].LastTransitionTime.IsZero() {
				t.Errorf("DoCheck() = %+v, want Ready=%s", got, c.status)
			}
			taints, _ := taintsOf(node)
			if cordoned := len(taints) == 1 && taints[0].Key == v1.TaintNodeUnschedulable; cordoned != c.cordoned {
				t.Errorf("taints %v", taints)
			}
		})
	}
}

func TestSyncProbedNodeStatusTransitionTime(t *testing.T) {
	long := metav1.Date(2012, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		result  ProbeResult
		changes bool
		want    []string
	}{
		"T1 the status stays": {ProbeSuccess, false, []string{"list nodes", "patch nodes/status node0"}},
		// And the node is tainted.
		"T2 the status changes": {ProbeFailure, true, []string{"list nodes", "patch nodes node0", "patch nodes/status node0"}},
	} {
		t.Run(name, func(t *testing.T) {
			node := newNode("node0", v1.ConditionTrue)
			node.Status.Conditions[0].LastTransitionTime = long
			server := newCluster(t, node)
			must(t, probing(server, &kubelets{result: c.result}, time.Hour).SyncProbedNodeStatus())
			server.want(c.want...)
			if moved := !condition(server.node("node0"), v1.NodeReady).LastTransitionTime.Equal(&long); moved != c.changes {
				t.Errorf("the transition time has moved: %v, want %v", moved, c.changes)
			}
		})
	}
}

// A failure must be observed for the whole timeout. node1 is healthy, because no pod is removed without
// a Ready node.
func TestSyncProbedNodeStatusDeletePods(t *testing.T) {
	for name, c := range map[string]struct {
		before, after kubelets
		duration      time.Duration
		want          []string
	}{
		"X1 healthy":            {kubelets{result: ProbeSuccess}, kubelets{result: ProbeSuccess}, time.Hour, nil},
		"X2 just became bad":    {kubelets{result: ProbeSuccess}, kubelets{result: ProbeFailure}, 0, nil},
		"X3 bad for a while":    {kubelets{result: ProbeFailure}, kubelets{result: ProbeFailure}, 5 * time.Minute, nil},
		"X4 bad for long":       {kubelets{result: ProbeFailure}, kubelets{result: ProbeFailure}, 6 * time.Minute, []string{"create pods/eviction pod0", "list pods"}},
		"X4 no answer for long": {kubelets{err: errors.New("")}, kubelets{err: errors.New("")}, 6 * time.Minute, []string{"delete pods pod0", "list pods"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", ""), newNode("node1", ""), newPod("pod0", "node0"))
				k := perNode{"node0": &c.before, "node1": {result: ProbeSuccess}}
				nc := probing(server, k, 5*time.Minute)
				must(t, nc.SyncProbedNodeStatus())
				time.Sleep(c.duration)
				k["node0"] = &c.after
				must(t, nc.SyncProbedNodeStatus())
				if diff := cmp.Diff(c.want, server.removals(), equateEmpty); diff != "" {
					t.Errorf("requests (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// perNode answers for each node as its own kubelets do.
type perNode map[string]*kubelets

func (p perNode) HealthCheck(host string) (ProbeResult, error) { return p[host].HealthCheck(host) }
func (p perNode) GetNodeInfo(host string) (*NodeInfo, error)   { return p[host].GetNodeInfo(host) }

func TestSyncProbedNodeStatus(t *testing.T) {
	t.Run("Y1 every node is written every time", func(t *testing.T) {
		capacity := v1.ResourceList{v1.ResourceCPU: resource.MustParse("4")}
		first := newNode("node0", v1.ConditionTrue)
		first.Status.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "5.6.7.8"}, {Type: v1.NodeHostName, Address: "node0"}}
		server, provider := newCluster(t, first, newNode("node1", "")), newCloud()
		provider.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "1.2.3.4"}, {Type: v1.NodeInternalIP, Address: "fd00::1"}}
		k := &kubelets{result: ProbeSuccess, info: NodeInfo{Capacity: capacity, NodeSystemInfo: v1.NodeSystemInfo{BootID: "b"}}}
		nc := NewNodeController(provider, ".*", nil, nil, server, k, 0, time.Minute)
		for range 2 {
			must(t, nc.SyncProbedNodeStatus())
			server.want("list nodes", "patch nodes/status node0", "patch nodes/status node1")
		}
		for _, name := range []string{"node0", "node1"} {
			status := server.node(name).Status
			if diff := cmp.Diff(provider.Addresses, status.Addresses); diff != "" {
				t.Errorf("%s: addresses (-want +got):\n%s", name, diff)
			}
			if !status.Capacity.Cpu().Equal(capacity[v1.ResourceCPU]) || status.NodeInfo.BootID != "b" || !ready(server, name) {
				t.Errorf("%s: %+v", name, status)
			}
		}
		if other := condition(server.node("node0"), "example.com/Disk"); other == nil || other.Reason != "Fine" {
			t.Errorf("the condition of another component is %v", other)
		}
	})
}

// Nothing is written about nodes that could not be probed.
func TestProbingNeedsAKubeletClientAndInstances(t *testing.T) {
	server, without := newCluster(t, newNode("node0", v1.ConditionTrue)), newCloud()
	without.DisableInstances = true
	for want, nc := range map[error]*NodeController{
		errNoKubelet:     probing(server, nil, time.Minute),
		ErrCloudInstance: NewNodeController(without, ".*", nil, nil, server, &kubelets{}, 0, time.Minute),
	} {
		if err := nc.SyncProbedNodeStatus(); !errors.Is(err, want) {
			t.Errorf("SyncProbedNodeStatus() = %v, want %v", err, want)
		}
		server.want("list nodes")
	}
	if got := probing(server, nil, time.Minute).DoCheck(newNode("node0", "")); got[0].Status != v1.ConditionUnknown {
		t.Errorf("DoCheck() = %+v", got)
	}
}

// slow counts how many probes run at once; the one of node7 panics.
type slow struct{ running, most atomic.Int32 }

func (s *slow) HealthCheck(host string) (ProbeResult, error) {
	now := s.running.Add(1)
	defer s.running.Add(-1)
	for most := s.most.Load(); now > most && !s.most.CompareAndSwap(most, now); most = s.most.Load() {
	}
	time.Sleep(time.Second)
	if host == "node7" {
		panic("no such kubelet")
	}
	return ProbeSuccess, nil
}

func (s *slow) GetNodeInfo(string) (*NodeInfo, error) { return nil, nil }

func TestProbesAreBoundedAndMayPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := &v1.NodeList{}
		for range 10 {
			nodes.Items = append(nodes.Items, listOf("a", "b", "c", "d", "e", "f", "g", "h", "i", "node7").Items...)
		}
		s := &slow{}
		if _, err := probing(nil, s, time.Minute).PopulateNodesStatus(nodes); err != nil {
			t.Fatal(err)
		}
		if most := s.most.Load(); most != parallelism {
			t.Errorf("%d probes at once, want %d", most, parallelism)
		}
		for _, node := range nodes.Items {
			if probed := len(node.Status.Conditions) == 1; probed == (node.Name == "node7") {
				t.Errorf("%s was probed: %v", node.Name, probed)
			}
		}
	})
}
