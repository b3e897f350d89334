package move

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestLongDetailIsCutAndKeepsItsRemedy(t *testing.T) {
	f := Finding{Reason: NoFence, Detail: strings.Repeat("x", 250_000), Remedy: "do this"}
	if message := f.Message(Subject{}); len(message) > 1100 || !strings.HasSuffix(message, "...; do this") || len(f.Explanation()) > 1024 {
		t.Errorf("the message has %d bytes, and the explanation %d", len(message), len(f.Explanation()))
	}
}

// Each pod on the node repeats the objection to its neighbour.
func TestObjectionQuotesOnlyTheStartOfAValue(t *testing.T) {
	pod, long := &v1.Pod{}, strings.Repeat("\x00", 125_000)
	pod.Annotations = map[string]string{volume.ScopeKey: long, volume.AnnotationAllowOwnerless: long}
	for _, o := range []Finding{CheckOwnScope(pod), CheckOwner(pod)} {
		if o.Reason == "" || len(o.Detail) > 500 {
			t.Errorf("the objection %q has %d bytes", o.Reason, len(o.Detail))
		}
	}
}
