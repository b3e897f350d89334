package hold

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestRecordsOfFences(t *testing.T) {
	for key, want := range map[string]struct{ begun, cutOff bool }{
		volume.NetworkFenceKey("ours"):  {begun: true, cutOff: true},
		volume.NetworkFenceKey("other"): {},
		volume.AnnotationPowerFence:     {begun: true},
	} {
		node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{key: "{}"}}}
		if begun, cutOff := FenceHasBegun(node, "ours"), IsCutOff(node, "ours"); begun != want.begun || cutOff != want.cutOff {
			t.Errorf("%s: begun %t and cut off %t, want %+v", key, begun, cutOff, want)
		}
	}
}
