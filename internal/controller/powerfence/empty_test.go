package powerfence

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestWhichPodsOfAMachineThatIsOffGoAtOnce(t *testing.T) {
	taintedAt := time.Now().Truncate(time.Second)
	evictAt := func(pod *v1.Pod, at time.Time) {
		pod.DeletionTimestamp = new(metav1.NewTime(at.Add(30 * time.Second)))
		pod.DeletionGracePeriodSeconds = new(int64(30))
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.DisruptionTarget, Reason: move.TaintEvictionReason, LastTransitionTime: metav1.NewTime(at)}}
	}
	unknown := func(node *v1.Node, _ *v1.Pod) { node.Status.Conditions = ready(v1.ConditionUnknown) }

	for name, tc := range map[string]struct {
		owner string
		edit  func(*v1.Node, *v1.Pod)
		goes  bool
	}{
		"our taint has evicted it":       {"StatefulSet", func(*v1.Node, *v1.Pod) {}, true},
		"its successor has another name": {"DaemonSet", func(_ *v1.Node, pod *v1.Pod) { evictAt(pod, taintedAt.Add(-time.Minute)) }, true},
		"it tolerates the taint": {"DaemonSet", func(_ *v1.Node, pod *v1.Pod) {
			pod.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
		}, false},
		"the garbage collector acts too": {"DaemonSet", unknown, false},
		"a further taint evicts it again": {"StatefulSet", func(node *v1.Node, _ *v1.Pod) {
			node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: "example.com/repair", Effect: v1.TaintEffectNoExecute})
		}, false},
		"it was terminating before": {"StatefulSet", func(_ *v1.Node, pod *v1.Pod) { evictAt(pod, taintedAt.Add(-time.Minute)) }, false},
		"it is not evicted yet":     {"DaemonSet", func(_ *v1.Node, pod *v1.Pod) { pod.DeletionTimestamp = nil }, false},
		"it has opted out":          {"DaemonSet", func(_ *v1.Node, pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} }, false},
		"the node is paused": {"DaemonSet", func(node *v1.Node, _ *v1.Pod) {
			node.Annotations = map[string]string{volume.AnnotationPaused: "repair"}
		}, false},
	} {
		node := newNode("n0")
		node.Spec.Taints = []v1.Taint{nodestate.FenceTaint(node.Status.NodeInfo.BootID, taintedAt)}
		pod := &v1.Pod{Spec: v1.PodSpec{NodeName: node.Name}}
		pod.Name = "manager"
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: tc.owner, Controller: new(true)}}
		evictAt(pod, taintedAt.Add(time.Second))
		tc.edit(node, pod)

		c := &Controller{podsByNode: func(string) []*v1.Pod { return []*v1.Pod{pod} }}
		if goes := len(c.listTerminating(node, &progress{})) > 0; goes != tc.goes {
			t.Errorf("%s: goes at once: %t, want %t", name, goes, tc.goes)
		}
	}
}
