package health

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func monitorPod(ready bool) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "csi", Name: "monitor"},
		Status:     v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "driver"}, {Name: monitorContainer, Ready: ready}}},
	}
}

func TestNodeIsNotMonitored(t *testing.T) {
	withoutDriver := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "other"}}
	for name, tc := range map[string]struct {
		objects []runtime.Object
		report  *volume.NodeReport
		nodes   string
		events  []string
	}{
		"at rest":                    {[]runtime.Object{monitorPod(true), withoutDriver}, &volume.NodeReport{Pod: "csi/monitor"}, "0", nil},
		"outside a pod":              {nil, &volume.NodeReport{}, "0", nil},
		"a cluster without monitors": {nil, nil, "1", nil},
		"killed or hung":             {[]runtime.Object{monitorPod(false)}, &volume.NodeReport{Pod: "csi/monitor"}, "1", []string{"in pod csi/monitor is not ready"}},
		"its pod deleted":            {nil, &volume.NodeReport{Pod: "csi/monitor"}, "1", []string{"pod is gone"}},
		"never had a token":          {[]runtime.Object{newCSINode("n2")}, &volume.NodeReport{}, "1", []string{"no node monitor has reported"}},
		"stopped during a failure": {
			nil, &volume.NodeReport{Volumes: []volume.VolumeReport{{Handles: []volume.Handle{"other"}, Condition: noDevice}}},
			"1", []string{"does not renew its report"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, world(tc.objects...), func(r *rig) {
				if tc.report != nil {
					r.write(*tc.report)
				}
				r.waitRenewing(unmonitoredAfter)
				r.wantEvents()
				r.waitRenewing(10 * time.Minute)
				r.wantEvents(tc.events...)
				r.wantMetric("ha_sidecar_health_unmonitored_nodes{} " + tc.nodes)
			})
		})
	}
}
