package nodepatch

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestPatchFailsOnlyIfItsFieldHasChanged(t *testing.T) {
	read := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "u", Annotations: map[string]string{"a/b": "1"}}}
	read.Status.VolumesInUse = []v1.UniqueVolumeName{"v", "w"}
	patches := map[string]*Patch{"annotation": New(read), "taints": New(read), "volumes": VolumesInUse(read, []v1.UniqueVolumeName{"v"})}
	patches["annotation"].RemoveAnnotation("a/b")
	patches["taints"].SetTaints([]v1.Taint{{Key: "ours"}})
	for changed, change := range map[string]func(*v1.Node){
		"annotation": func(n *v1.Node) { n.Annotations["a/b"] = "2" },
		"taints":     func(n *v1.Node) { n.Spec.Taints = []v1.Taint{{Key: "other"}} },
		"volumes":    func(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{"w"} },
	} {
		for patched, p := range patches {
			api, node := fakeapi.New(), read.DeepCopy()
			change(node)
			api.Add(node)
			if _, err := p.Apply(t.Context(), api.CoreV1().Nodes()); (err != nil) != (patched == changed) {
				t.Errorf("patching the %s after a change of the %s: %v", patched, changed, err)
			}
		}
	}
}
