package agent

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// A watch that was interrupted reports a deletion as a tombstone, or only shows the successor.
func TestMissedDeletionStopsThePod(t *testing.T) {
	for name, notify := range map[string]func(*podLoop, *v1.Pod){
		"tombstone": func(l *podLoop, pod *v1.Pod) {
			kube.OnChange(l.onChange).OnDelete(cache.DeletedFinalStateUnknown{Obj: pod})
		},
		"another UID": func(l *podLoop, pod *v1.Pod) { pod.UID = "b"; l.onChange(nil, pod) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newLoopRig(t, newStubPods())
			pod := r.create("a")
			synctest.Wait()
			notify(r.agent.pods, pod)
			eventually(t, name+" stops the pod", func() bool { return r.pods.count("kill1 a") > 0 })
		})
	}
}

func TestNodePluginStopsLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := newStubPods()
		pods.onKill = func(context.Context, types.UID) error { <-time.After(time.Second); return nil }
		r := newLoopRig(t, pods)
		r.create("app")
		r.create("plugin")
		synctest.Wait()
		r.change("plugin", func(pod *v1.Pod) {
			pod.OwnerReferences = []metav1.OwnerReference{{Kind: "DaemonSet", Controller: new(true)}}
		})
		synctest.Wait()
		r.agent.cfg.KeepPods = false
		r.stop()
		if calls := pods.log(); !slices.Equal(calls[len(calls)-3:], []string{"delete app", "kill30 plugin", "delete plugin"}) {
			t.Error(calls)
		}
	})
}

func TestReadinessGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		r.create("a")
		synctest.Wait()
		r.change("a", func(pod *v1.Pod) { pod.Spec.ReadinessGates = []v1.PodReadinessGate{{ConditionType: "Gate"}} })
		eventually(t, "the pod is not ready", func() bool { return !conditionTrue(&r.get("a").Status, v1.PodReady) })
		r.change("a", func(pod *v1.Pod) {
			pod.Status.Conditions = append(pod.Status.Conditions, v1.PodCondition{Type: "Gate", Status: v1.ConditionTrue})
		})
		eventually(t, "the pod is ready", func() bool { return conditionTrue(&r.get("a").Status, v1.PodReady) })
		for _, c := range r.get("a").Status.Conditions {
			if c.Reason != "" {
				t.Errorf("%s has kept the reason %s", c.Type, c.Reason)
			}
		}
	})
}
