package nodecontroller

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
)

// The method depends on whether the kubelet can still stop pods. Both use the pod's UID and its own
// grace period.
func TestHowPodsAreRemoved(t *testing.T) {
	for name, responding := range map[string]bool{"evicted while the node responds": true, "deleted when it does not": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", v1.ConditionFalse), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
				alive := []string{"node1"}
				if responding {
					alive = append(alive, "node0")
				}
				server.monitor(monitoring(server, time.Minute), 2*time.Minute, alive...)
				for _, action := range server.Actions() {
					var options *metav1.DeleteOptions
					switch a := action.(type) {
					case clienttesting.CreateActionImpl:
						options = a.Object.(*policyv1.Eviction).DeleteOptions
					case clienttesting.DeleteActionImpl:
						options = &a.DeleteOptions
					default:
						continue
					}
					if evicted := action.GetSubresource() == "eviction"; evicted != responding {
						t.Errorf("evicted: %v, want %v", evicted, responding)
					}
					if diff := cmp.Diff(&metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions("pod0-uid")}, options); diff != "" {
						t.Errorf("options (-want +got):\n%s", diff)
					}
					return
				}
				t.Error("the pod was not removed")
			})
		})
	}
}

func TestWhichPodsAreRemoved(t *testing.T) {
	with := func(name string, change func(*v1.Pod)) *v1.Pod {
		pod := newPod(name, "node0")
		change(pod)
		return pod
	}
	tolerate := func(seconds *int64) func(*v1.Pod) {
		return func(pod *v1.Pod) {
			for _, key := range []string{v1.TaintNodeNotReady, v1.TaintNodeUnreachable} {
				pod.Spec.Tolerations = append(pod.Spec.Tolerations,
					v1.Toleration{Key: key, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: seconds})
			}
		}
	}
	for name, alive := range map[string][]string{"NotReady": {"node0", "node1"}, "Unknown": {"node1"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", v1.ConditionFalse), newNode("node1", v1.ConditionTrue),
					newPod("plain", "node0"), newPod("elsewhere", "node1"),
					with("usual", tolerate(new(int64(300)))),
					with("of-a-daemonset", tolerate(nil)),
					with("static", func(p *v1.Pod) { p.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} }),
					with("finished", func(p *v1.Pod) { p.Status.Phase = v1.PodSucceeded }),
					with("terminating", func(p *v1.Pod) { p.DeletionTimestamp, p.Finalizers = &metav1.Time{Time: time.Now()}, []string{"a/b"} }))
				server.monitor(monitoring(server, time.Minute), 2*time.Minute, alive...)
				got := map[string]bool{}
				for _, request := range server.removals() {
					got[request] = true
				}
				want := map[string]bool{"list pods": true, "create pods/eviction plain": true, "create pods/eviction usual": true}
				if len(alive) == 1 {
					want = map[string]bool{"list pods": true, "delete pods plain": true, "delete pods usual": true}
				}
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("requests (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// The node may return between the check and the removal of its pods.
func TestPodsOfANodeThatReturnsStay(t *testing.T) {
	for name, change := range map[string]func(server *cluster){
		"Ready again": func(s *cluster) { s.set(newNode("node0", v1.ConditionTrue)) },
		"registered anew": func(s *cluster) {
			node := newNode("node0", v1.ConditionFalse)
			node.UID = "another"
			s.set(node)
		},
		"deleted":       func(s *cluster) { _ = s.Tracker().Delete(nodesResource, "", "node0") },
		"Lease renewed": func(s *cluster) { s.renew("node0") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newNode("node0", v1.ConditionUnknown), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
				server.PrependReactor("get", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
					change(server)
					return false, nil, nil
				})
				nc := monitoring(server, time.Minute)
				for len(server.Actions()) == 0 || !nc.health["node0"].evicting {
					server.monitor(nc, 0, "node1")
					time.Sleep(nodeMonitorPeriod)
				}
				if got := server.removals(); len(got) > 0 {
					t.Errorf("requests %v", got)
				}
			})
		})
	}
}

// A disruption budget is respected for as long as it takes, and everything is reported.
func TestRefusalsAndRemovalsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("node0", v1.ConditionFalse), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"), newPod("pod1", "node0"))
		server.PrependReactor("create", "pods", func(action clienttesting.Action) (bool, runtime.Object, error) {
			switch action.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction).Name {
			case "pod0":
				return true, nil, apierrors.NewTooManyRequests("the disruption budget db needs 1 healthy pods", 10)
			default:
				return true, nil, server.Tracker().Delete(v1.SchemeGroupVersion.WithResource("pods"), "default", "pod1")
			}
		})
		recorder, registry := record.NewFakeRecorder(100), metrics.NewKubeRegistry()
		nc := monitoring(server, time.Minute, WithEventRecorder(recorder), WithRegistry(registry))
		must(t, nc.metrics.set.Register(registry))
		server.monitor(nc, 70*time.Second, "node0", "node1")
		close(recorder.Events)
		got := map[string]int{}
		for event := range recorder.Events {
			var kind, reason string
			_, _ = fmt.Sscan(event, &kind, &reason)
			got[reason]++
		}
		if got[ReasonEvictionRefused] < 2 || got[ReasonNodeFailed] != 1 {
			t.Errorf("events %v", got)
		}
		families, err := registry.Gather()
		must(t, err)
		values := map[string]float64{}
		for _, family := range families {
			for _, m := range family.Metric {
				values[family.GetName()] += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
		want := map[string]float64{
			"ha_sidecar_nodecontroller_failed_nodes": 1, "ha_sidecar_nodecontroller_evictions_stopped": 0,
			"ha_sidecar_nodecontroller_pods_total": float64(got[ReasonEvictionRefused] + got[ReasonNodeFailed]),
		}
		if diff := cmp.Diff(want, values); diff != "" {
			t.Errorf("metrics (-want +got):\n%s", diff)
		}
	})
}

// When the nodes come back after a failure of all, they do so one after the other. A Node
// that appears just then has no history.
func TestKK141572_AllZonesRecoverWithANewNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("node0", v1.ConditionTrue), newNode("node1", v1.ConditionTrue), newPod("pod0", "node0"))
		nc := monitoring(server, time.Minute)
		server.monitor(nc, time.Minute, "node0", "node1")
		server.monitor(nc, time.Hour)
		if got := server.removals(); len(got) > 0 {
			t.Errorf("with all nodes failing: requests %v", got)
		}
		server.set(newNode("node2", v1.ConditionTrue))
		server.monitor(nc, 50*time.Second, "node2")
		if got := server.removals(); len(got) > 0 {
			t.Errorf("at once after the outage: requests %v", got)
		}
		server.monitor(nc, time.Minute, "node2")
		if got := server.removals(); len(got) == 0 {
			t.Error("the pod of a node that did not return stays for ever")
		}
	})
}

// A zone loses the pods of one node every 10 seconds.
func TestEachZoneHasItsOwnLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := []runtime.Object{}
		alive := []string{}
		for _, zone := range []string{"a", "b"} {
			for i := range 8 {
				node := newNode(fmt.Sprint(zone, i), v1.ConditionTrue)
				node.Labels = map[string]string{v1.LabelTopologyZone: zone}
				if i < 4 {
					node.Status.Conditions[0].Status = v1.ConditionFalse
					objects = append(objects, newPod("pod-"+node.Name, node.Name))
				}
				objects, alive = append(objects, node), append(alive, node.Name)
			}
		}
		server := newCluster(t, objects...)
		evicted := map[string]int{}
		server.PrependReactor("create", "pods", func(action clienttesting.Action) (bool, runtime.Object, error) {
			name := action.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction).Name
			evicted[name[4:5]]++
			return true, nil, server.Tracker().Delete(v1.SchemeGroupVersion.WithResource("pods"), "default", name)
		})
		nc := monitoring(server, time.Minute)
		server.monitor(nc, time.Minute, alive...)
		got := []int{}
		for range 9 {
			time.Sleep(nodeMonitorPeriod)
			server.monitor(nc, 0, alive...)
			if evicted["a"] != evicted["b"] {
				t.Fatalf("%v, want the same in each zone", evicted)
			}
			got = append(got, evicted["a"])
		}
		if diff := cmp.Diff([]int{1, 1, 2, 2, 3, 3, 4, 4, 4}, got); diff != "" {
			t.Errorf("evicted per 5 seconds (-want +got):\n%s", diff)
		}
	})
}

func TestLimitOfAZone(t *testing.T) {
	for _, c := range []struct {
		zone zoneCount
		want float64
	}{
		{zoneCount{ready: 10}, 0.1},
		{zoneCount{ready: 1, failed: 2}, 0.1},
		{zoneCount{ready: 3, failed: 3}, 0.1},
		{zoneCount{ready: 2, failed: 3}, 0},
		{zoneCount{ready: 20, failed: 30}, 0},
		{zoneCount{ready: 21, failed: 30}, 0.01},
		{zoneCount{failed: 1}, 0.1},
		{zoneCount{failed: 100}, 0.1},
		{zoneCount{}, 0.1},
	} {
		if got := float64(c.zone.limit()); got != c.want {
			t.Errorf("%+v: %v nodes per second, want %v", c.zone, got, c.want)
		}
	}
}

func TestAllDisrupted(t *testing.T) {
	failed, ready, excluded := newNode("a", v1.ConditionFalse), newNode("b", v1.ConditionTrue), newNode("c", v1.ConditionTrue)
	ready.Labels = map[string]string{v1.LabelTopologyZone: "z"}
	excluded.Labels = map[string]string{labelExcludeDisruption: ""}
	for _, c := range []struct {
		nodes []v1.Node
		want  bool
	}{
		{nil, false}, {[]v1.Node{*failed}, true}, {[]v1.Node{*failed, *ready}, false},
		{[]v1.Node{*failed, *excluded}, true}, {[]v1.Node{*excluded}, false},
	} {
		if got := allDisrupted(countZones(c.nodes, nil)); got != c.want {
			t.Errorf("%v: %v, want %v", namesOf(&v1.NodeList{Items: c.nodes}), got, c.want)
		}
	}
}
