package networkfence

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestOnlyTheFenceOfTheSameBootAndClusterIsResumed(t *testing.T) {
	record, err := volume.FenceRecord{Node: "n1", BootID: "boot", Targets: []volume.Target{{PV: "pv", Node: "n1"}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	va := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{volume.AnnotationFenced: record}}, Spec: storagev1.VolumeAttachmentSpec{NodeName: "n1"},
	}
	source := &v1.CSIPersistentVolumeSource{VolumeAttributes: map[string]string{volume.ClusterParameter: "a"}}
	in := func(cluster string) []volume.NetworkFence {
		return []volume.NetworkFence{{Parameters: map[string]string{volume.ClusterParameter: cluster}}}
	}
	for name, tc := range map[string]struct {
		stored storedFence
		want   int
	}{
		"the same":        {storedFence{Node: "n1", BootID: "boot", Fences: in("a")}, 1},
		"another boot":    {storedFence{Node: "n1", BootID: "earlier", Fences: in("a")}, 0},
		"another cluster": {storedFence{Node: "n1", BootID: "boot", Fences: in("b")}, 0},
		"being lifted":    {storedFence{Node: "n1", BootID: "boot", Fences: in("a"), Clean: true}, 0},
	} {
		if got := (storedFences{"uid": tc.stored}).begunFor(va, source); len(got) != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
