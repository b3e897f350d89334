package nodecontroller

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
)

func TestTimeOfADeadNodeGoesOnWhileAnotherFlaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("dead0", v1.ConditionUnknown), newNode("dead1", v1.ConditionUnknown), newPod("pod0", "dead0"))
		nc := monitoring(server, 5*time.Minute)
		flap := func(times int) (removals int) {
			for range times {
				server.set(newNode("flaps", v1.ConditionFalse))
				server.monitor(nc, time.Minute, "flaps")
				if got := server.removals(); len(got) > 0 {
					t.Fatalf("while no node is Ready: requests %v", got)
				}
				server.set(newNode("flaps", v1.ConditionTrue))
				server.monitor(nc, time.Minute, "flaps")
				removals += len(server.removals())
			}
			return removals
		}
		if flap(3) > 0 {
			t.Error("pods were removed within the timeout after the first outage")
		}
		if flap(1) == 0 {
			t.Error("the pod of a dead node stays")
		}
	})
}

func TestTimeOfADeadNodeGoesOnWhileTheAPIServerFlaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newCluster(t, newNode("dead", v1.ConditionUnknown), newNode("well", v1.ConditionTrue), newPod("pod0", "dead"))
		down := false
		server.PrependReactor("list", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return down, nil, errors.New("unavailable")
		})
		nc := monitoring(server, 5*time.Minute)
		for range 5 {
			server.monitor(nc, 2*time.Minute, "well")
			down = true
			if nc.MonitorNodeStatus() == nil {
				t.Fatal("no error")
			}
			down = false
		}
		if len(server.removals()) == 0 {
			t.Error("the pod of a dead node stays")
		}
	})
}

func TestOnlyNodesThatCanTakePodsCount(t *testing.T) {
	type change = func(*v1.Node)
	taint := func(key string, effect v1.TaintEffect) change {
		return func(n *v1.Node) { n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: key, Effect: effect}) }
	}
	exclude := func(value string) change {
		return func(n *v1.Node) { n.Labels = map[string]string{labelExcludeDisruption: value} }
	}
	plain, cordoned := func(*v1.Node) {}, func(n *v1.Node) { n.Spec.Unschedulable = true }
	master, gpu := taint("node-role.kubernetes.io/control-plane", v1.TaintEffectNoSchedule), taint("gpu", v1.TaintEffectNoExecute)
	// The pod is on the first failed node.
	for name, c := range map[string]struct {
		failed, ready []change
		removed       bool
	}{
		"only the control plane is Ready":     {[]change{plain, plain}, []change{master, master, master}, false},
		"a control-plane node has failed too": {[]change{plain, master}, []change{master, master}, false},
		"the control plane hides the share":   {[]change{plain, plain, plain}, []change{plain, master, master, master}, false},
		"the Ready node is cordoned":          {[]change{plain}, []change{cordoned}, false},
		"the Ready node is excluded":          {[]change{plain}, []change{exclude("")}, false},
		"its exclusion is false":              {[]change{plain}, []change{exclude("False")}, true},
		"a worker is Ready":                   {[]change{plain, plain}, []change{master, plain}, true},
		"a cordoned node has failed":          {[]change{cordoned}, []change{plain}, true},
		"all workers have one taint":          {[]change{gpu}, []change{master, gpu}, true},
		"the only tainted node has failed":    {[]change{gpu}, []change{plain}, true},
		"another pool has failed too":         {[]change{plain, gpu, gpu, gpu}, []change{plain}, true},
		"the taint is a preference":           {[]change{plain}, []change{taint("spot", v1.TaintEffectPreferNoSchedule)}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newCluster(t, newPod("pod0", "failed0"))
				var alive []string
				for i, change := range c.failed {
					node := newNode(fmt.Sprint("failed", i), v1.ConditionUnknown)
					change(node)
					server.Add(node)
				}
				for i, change := range c.ready {
					node := newNode(fmt.Sprint("ready", i), v1.ConditionTrue)
					change(node)
					server.Add(node)
					alive = append(alive, node.Name)
				}
				server.monitor(monitoring(server, time.Minute), 3*time.Minute, alive...)
				if removed := server.Served("delete", "pods") > 0; removed != c.removed {
					t.Errorf("the pod was removed: %v, want %v", removed, c.removed)
				}
			})
		})
	}
}
