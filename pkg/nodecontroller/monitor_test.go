package nodecontroller

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
)

// Only observed time counts, so the checks run for the whole failure. node1 is healthy, because no pod
// is removed without a Ready node.
func TestMonitorNodeStatusEvictPods(t *testing.T) {
	const timeout = 10 * time.Minute
	for name, c := range map[string]struct {
		status v1.ConditionStatus
		// alive is whether the kubelet of node0 renews its Lease.
		alive    bool
		duration time.Duration
		want     string
	}{
		"M1 a new node without status":      {"", false, 20 * time.Second, ""},
		"M2 NotReady for exactly the limit": {v1.ConditionFalse, true, timeout, ""},
		"M3 NotReady for an hour":           {v1.ConditionFalse, true, time.Hour, "create pods/eviction pod0"},
		"M4 Unknown for exactly the limit":  {v1.ConditionUnknown, false, timeout, ""},
		"M5 Unknown for an hour":            {v1.ConditionUnknown, false, time.Hour, "delete pods pod0"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", c.status), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
				alive := []string{"node1"}
				if c.alive {
					alive = append(alive, "node0")
				}
				server.monitor(monitoring(server, timeout), c.duration, alive...)
				if got := server.removals(); (len(got) == 0) != (c.want == "") || len(got) > 0 && got[0] != c.want {
					t.Errorf("requests %.3v, want first %q", got, c.want)
				}
			})
		})
	}
}

// A node that has stopped gets one status write and one taint write.
func TestMonitorNodeStatusUpdateStatus(t *testing.T) {
	check := []string{"list leases", "list nodes"}
	stopped := append([]string{"get leases"}, append(check, "patch nodes node0", "patch nodes/status node0")...)
	for name, c := range map[string]struct {
		status   v1.ConditionStatus
		duration time.Duration // since the first check, which is the first time that the node is seen
		want     []string
		reason   string
	}{
		"U1 an old node without status": {"", time.Minute, stopped, "NodeStatusNeverUpdated: Kubelet never posted node status."},
		"U2 a new node without status":  {"", 20 * time.Second, check, ""},
		"U3 the last heartbeat is old":  {v1.ConditionTrue, time.Hour, stopped, "NodeStatusUnknown: Kubelet stopped posting node status."},
		"U4 the heartbeat is new":       {v1.ConditionTrue, 5 * time.Second, check, ": "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", c.status))
				posted := condition(server.node("node0"), v1.NodeReady)
				nc := monitoring(server, 2*time.Hour)
				server.monitor(nc, 0)
				server.want(check...)
				time.Sleep(c.duration)
				server.monitor(nc, 0)
				server.want(c.want...)
				server.monitor(nc, 0)
				server.want(check...)

				ready, got := condition(server.node("node0"), v1.NodeReady), ""
				if ready != nil {
					got = ready.Reason + ": " + ready.Message
				}
				if got != c.reason {
					t.Errorf("the reason is %q, want %q", got, c.reason)
				}
				if len(c.want) > 2 && (ready.Status != v1.ConditionUnknown || !ready.LastTransitionTime.Time.Equal(time.Now())) {
					t.Errorf("the condition is %+v", ready)
				}
				if posted != nil && !ready.LastHeartbeatTime.Equal(&posted.LastHeartbeatTime) {
					t.Errorf("the last heartbeat was at %v, not at %v", posted.LastHeartbeatTime, ready.LastHeartbeatTime)
				}
			})
		})
	}
}

func TestConditionsOfOthersStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newNode("node0", v1.ConditionTrue)
		for _, kind := range []v1.NodeConditionType{v1.NodeDiskPressure, v1.NodeNetworkUnavailable} {
			node.Status.Conditions = append(node.Status.Conditions, v1.NodeCondition{Type: kind, Status: v1.ConditionFalse})
		}
		server := newCluster(t, node)
		server.monitor(monitoring(server, time.Hour), time.Minute)
		got := map[v1.NodeConditionType]v1.ConditionStatus{}
		for _, c := range server.node("node0").Status.Conditions {
			got[c.Type] = c.Status
		}
		want := map[v1.NodeConditionType]v1.ConditionStatus{
			v1.NodeReady: v1.ConditionUnknown, v1.NodeDiskPressure: v1.ConditionUnknown,
			v1.NodeNetworkUnavailable: v1.ConditionFalse, "example.com/Disk": v1.ConditionTrue,
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("conditions (-want +got):\n%s", diff)
		}
	})
}

// A stale list must not fail a live kubelet, so the Lease is reread.
func TestKK85221_TheListOfLeasesIsOld(t *testing.T) {
	for name, fails := range map[string]bool{"the live Lease is fresh": false, "the live Lease cannot be read": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", v1.ConditionTrue), newPod("pod0", "node0"))
				server.renew("node0")
				old := &coordinationv1.LeaseList{Items: []coordinationv1.Lease{*newLease("node0", time.Now())}}
				server.PrependReactor("list", "leases", func(clienttesting.Action) (bool, runtime.Object, error) { return true, old, nil })
				server.PrependReactor("get", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
					return fails, nil, errors.New("unavailable")
				})
				nc := monitoring(server, time.Minute)
				server.monitor(nc, 0)
				server.requests()
				time.Sleep(time.Hour)
				server.renew("node0")
				server.monitor(nc, 0)
				server.want("get leases", "list leases", "list nodes")
				if !ready(server, "node0") {
					t.Error("the node is not Ready")
				}
			})
		})
	}
}

// The clock of a node may be wrong by any amount, as long as it moves.
func TestKK6193_TheClockOfANode(t *testing.T) {
	for _, offset := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			server := newCluster(t, newNode("node0", v1.ConditionTrue), newPod("pod0", "node0"))
			nc := monitoring(server, time.Minute)
			for range 100 {
				server.setLease(newLease("node0", time.Now().Add(offset)))
				server.monitor(nc, 5*time.Second)
				time.Sleep(5 * time.Second)
			}
			if !ready(server, "node0") || len(server.removals()) > 0 {
				t.Errorf("with a clock that is off by %v the node has failed", offset)
			}
			// Nor does a time in the future keep a node alive that has stopped.
			server.monitor(nc, time.Minute)
			if ready(server, "node0") {
				t.Errorf("with a clock that is off by %v the node still is Ready", offset)
			}
		})
	}
}

// A Lease may last for any time. Its node is found to have stopped after 12.5 minutes at
// most, and keeps its pods until the check after that one.
func TestALeaseThatLastsForYears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("node0", v1.ConditionTrue), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
		lease := newLease("node0", time.Now())
		*lease.Spec.LeaseDurationSeconds = math.MaxInt32
		server.setLease(lease)
		nc := monitoring(server, time.Minute)
		server.monitor(nc, 12*time.Minute+30*time.Second, "node1")
		if !ready(server, "node0") {
			t.Error("node0 has failed too early")
		}
		time.Sleep(nodeMonitorPeriod)
		server.monitor(nc, 0, "node1")
		if got := server.removals(); ready(server, "node0") || len(got) > 0 {
			t.Errorf("node0 is Ready: %v; requests %v", ready(server, "node0"), got)
		}
		time.Sleep(nodeMonitorPeriod)
		server.monitor(nc, 0, "node1")
		if got := server.removals(); len(got) == 0 {
			t.Error("the pod of node0 was not deleted")
		}
	})
}

// All measured times have a monotonic reading, so setting the wall clock has no effect.
func TestKK108844_TheWallClockIsSet(t *testing.T) {
	server := newCluster(t, newNode("node0", v1.ConditionTrue), newNode("node1", v1.ConditionFalse))
	server.renew("node0", "node1")
	nc := monitoring(server, time.Hour)
	server.monitor(nc, 0)
	for what, at := range map[string]time.Time{
		"the last sign of life": nc.health["node0"].observedAt, "the begin of the failure": nc.health["node1"].failedSince,
	} {
		if !strings.Contains(at.String(), " m=") {
			t.Errorf("%s has no monotonic reading: %v", what, at)
		}
	}
}

// The Leases of a Node that was deleted, or of another kubelet, change nothing.
func TestANodeThatIsCreatedAgainIsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("node0", v1.ConditionFalse), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
		nc := monitoring(server, time.Minute)
		server.monitor(nc, time.Minute, "node0", "node1")
		again := newNode("node0", v1.ConditionFalse)
		again.UID = "another"
		server.set(again)
		server.monitor(nc, time.Minute, "node0", "node1")
		if got := server.removals(); len(got) > 0 {
			t.Errorf("requests %v", got)
		}
		must(t, server.Tracker().Delete(nodesResource, "", "node0"))
		server.monitor(nc, 0, "node1")
		if len(nc.health) != 1 {
			t.Errorf("%d nodes are remembered, want 1", len(nc.health))
		}
	})
}

// While the API server does not answer, a node that failed before may have recovered, and
// its kubelet cannot renew its Lease.
func TestAnOutageOfTheAPIServerIsNoFailureOfNodes(t *testing.T) {
	for _, resource := range []string{"nodes", "leases"} {
		synctest.Test(t, func(t *testing.T) {
			server := newCluster(t, newNode("node0", v1.ConditionTrue), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
			nc := monitoring(server, 5*time.Minute)
			server.monitor(nc, time.Minute, "node0", "node1")
			server.monitor(nc, time.Minute, "node1")
			down := true
			server.PrependReactor("list", resource, func(clienttesting.Action) (bool, runtime.Object, error) {
				return down, nil, errors.New("unavailable")
			})
			for range 720 {
				time.Sleep(nodeMonitorPeriod)
				if err := nc.MonitorNodeStatus(); err == nil {
					t.Fatal("no error")
				}
			}
			down = false
			server.monitor(nc, 4*time.Minute, "node1")
			if got := server.removals(); len(got) > 0 {
				t.Errorf("requests %v", got)
			}
			if ready(server, "node0") {
				t.Error("node0 is Ready")
			}
		})
	}
}

func TestObserveOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed []FailedNode
		report := WithObserveOnly(func(nodes []FailedNode) { failed = nodes })
		server := newCluster(t, newNode("node0", v1.ConditionTrue), newNode("node1", v1.ConditionFalse), newNode("node2", v1.ConditionTrue), newPod("pod0", "node0"))
		nc := NewNodeController(newCloud("node9"), ".*", nil, nil, server, &kubelets{result: ProbeFailure}, 1, time.Minute, report)
		server.monitor(nc, time.Hour, "node1", "node2")
		want := []FailedNode{
			{Name: "node0", UID: "node0-uid", Status: v1.ConditionUnknown, For: time.Hour},
			{Name: "node1", UID: "node1-uid", Status: v1.ConditionFalse, For: time.Hour},
		}
		if diff := cmp.Diff(want, failed, closeTo(10*time.Second)); diff != "" {
			t.Errorf("failed nodes (-want +got):\n%s", diff)
		}
		if err := errors.Join(nc.SyncProbedNodeStatus(), nc.SyncCloudNodes(), nc.RegisterNodes(listOf("node8"), 1, 0)); err != nil {
			t.Error(err)
		}
		if len(failed) != 3 {
			t.Errorf("%v, want all that failed the probe", failed)
		}
		for _, action := range server.Actions() {
			if verb := action.GetVerb(); verb != "list" && verb != "get" {
				t.Errorf("%s %s", verb, action.GetResource().Resource)
			}
		}
	})
}

func closeTo(margin time.Duration) cmp.Option {
	return cmp.Comparer(func(a, b time.Duration) bool { return (a - b).Abs() <= margin })
}

func TestRunEndsWithTheContext(t *testing.T) {
	for name, probe := range map[string]bool{"heartbeats": false, "probes": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", v1.ConditionTrue))
				ctx, cancel := context.WithCancel(t.Context())
				nc := NewNodeController(newCloud("node0", "node1"), ".*", nil, nil, server, &kubelets{result: ProbeSuccess}, 1, time.Minute, WithContext(ctx))
				began := time.Now()
				nc.Run(0, true, probe)
				if time.Since(began) > 0 {
					t.Error("Run has waited")
				}
				synctest.Sleep(time.Minute)
				if n := len(server.Actions()); n > 300 {
					t.Errorf("%d requests in a minute", n)
				}
				if server.node("node1").Spec.ProviderID == "" {
					t.Error("node1 was not registered")
				}
				cancel()
				synctest.Wait() // the bubble panics if a goroutine is left
			})
		})
	}
}

// Without a cloud the static nodes are registered; with one and no syncNodeList none.
func TestRunRegistersTheInitialNodes(t *testing.T) {
	for name, c := range map[string]struct {
		nc   func(*cluster, Option) *NodeController
		want int
	}{
		"static": {func(s *cluster, o Option) *NodeController {
			return NewNodeController(nil, "", []string{"10.0.0.1"}, nil, s, nil, 1, time.Minute, o)
		}, 1},
		"cloud": {func(s *cluster, o Option) *NodeController {
			return NewNodeController(newCloud("node0"), ".*", []string{"10.0.0.1"}, nil, s, nil, 1, time.Minute, o)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				c.nc(server, WithContext(ctx)).Run(time.Second, false, false)
				synctest.Wait()
				nodes, err := server.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
				if err != nil || len(nodes.Items) != c.want {
					t.Fatalf("%v, %v, want %d nodes", nodes.Items, err, c.want)
				}
				if c.want > 0 && nodes.Items[0].Status.Addresses[0].Address != "10.0.0.1" {
					t.Errorf("addresses %v", nodes.Items[0].Status.Addresses)
				}
			})
		})
	}
}
