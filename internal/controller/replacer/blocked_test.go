package replacer

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestControllerPluginBehindANetworkFenceIsReplaced(t *testing.T) {
	fenceIs := func(nodes map[string]bool) func(*fixture) {
		return func(f *fixture) { f.cfg.CutOffNodes = func() map[string]bool { return nodes } }
	}
	unanswered := fenceIs(map[string]bool{"dead": false})
	responds := func(f *fixture) {
		f.returned, f.node.Status.Conditions = true, []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}
	}
	for name, tc := range map[string]struct {
		change func(*fixture)
		want   string
	}{
		"it has a standby":              {func(f *fixture) { f.add("standby", "dns", "spare") }, "by force"},
		"it logs to a hostPath":         {func(f *fixture) { f.mountHostPath(false) }, "by force"},
		"its kubelet responds":          {responds, "gracefully"},
		"its node has lost the storage": {func(f *fixture) { responds(f); unanswered(f) }, "gracefully"},
		"the fence has no answer yet":   {unanswered, ""},
		"there is no fence":             {fenceIs(nil), ""},
		"it has a claim":                {func(f *fixture) { f.dns.Spec.Volumes = []v1.Volume{claim} }, ""},
		"it belongs to a StatefulSet":   {func(f *fixture) { f.dns.OwnerReferences[0].Kind = "StatefulSet" }, ""},
		"it has opted out":              {func(f *fixture) { f.dns.Labels = scope("disabled") }, ""},
		"the node is paused":            {func(f *fixture) { f.node.Annotations = map[string]string{volume.AnnotationPaused: "repair"} }, ""},
		"another process leads":         {func(f *fixture) { f.deposed = true }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			f, client, got := newFixture(t), &fake.Clientset{}, ""
			client.AddReactor("delete", "pods", func(action clienttesting.Action) (bool, runtime.Object, error) {
				if action.(clienttesting.DeleteAction).GetDeleteOptions().GracePeriodSeconds == nil {
					got += "gracefully"
				} else {
					got += "by force"
				}
				return true, nil, nil
			})
			f.leaving, f.cfg.Client = nil, client
			f.cfg.ControllerPlugins = func(pods []*v1.Pod) []*v1.Pod {
				return slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return pod != f.dns })
			}
			fenceIs(map[string]bool{"dead": true})(f)
			tc.change(f)
			if f.run(deadline); got != tc.want {
				t.Errorf("the pod was deleted %q, want %q", got, tc.want)
			}
		})
	}
}
