package failover

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// timeoutAnnotations are the timeouts that users set on a pod or a StorageClass.
var timeoutAnnotations = []struct {
	key   string
	parse func(string) (time.Duration, bool)
	// ifInvalid continues a sentence about an invalid value.
	ifInvalid string
}{
	{volume.AnnotationStallTimeout, move.ParseStallTimeout, "is ignored. Set it to a duration with a unit, such as 90s, 10m or 24h, or to 0 for no wait"},
	{volume.AnnotationMountTimeout, move.ParseMountTimeout, "counts as off. Set it to a duration with a unit, such as 90s, 10m or 24h, or to off"},
}

// reportInvalidTimeouts reports an invalid timeout when it is set, long before a failure needs it.
func (r *reporter) reportInvalidTimeouts(before, after metav1.Object) {
	if after == nil || r.recorder == nil {
		return
	}

	for _, annotation := range timeoutAnnotations {
		value, isSet := after.GetAnnotations()[annotation.key]
		if !isSet {
			continue
		}
		if _, valid := annotation.parse(value); valid {
			continue
		}
		if before != nil {
			if old, ok := before.GetAnnotations()[annotation.key]; ok && old == value {
				continue
			}
		}

		object := podReference(after)
		if _, isPod := after.(*v1.Pod); !isPod {
			object.APIVersion = "storage.k8s.io/v1"
			object.Kind = "StorageClass"
		}
		r.recorder.Event(object, v1.EventTypeWarning, EventInvalidAnnotation, fmt.Sprintf("Annotation %s=%s %s", annotation.key, text.Quote(value), annotation.ifInvalid))
	}
}
