package survey

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestClassWithOneReplicaGetsAWarning(t *testing.T) {
	const longhorn = "driver.longhorn.io"
	for name, c := range map[string]struct {
		driver, parameter, value, classInUse string
		want                                 []string
	}{
		"one replica":       {longhorn, "numberOfReplicas", "1", "fast", []string{status.VolumesOnOneNode}},
		"one of Mayastor":   {"io.openebs.csi-mayastor", "repl", "1", "fast", []string{status.VolumesOnOneNode}},
		"two replicas":      {longhorn, "numberOfReplicas", "2", "fast", nil},
		"an unused class":   {longhorn, "numberOfReplicas", "1", "other", nil},
		"an unknown driver": {driver, "numberOfReplicas", "1", "fast", nil},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.cfg.Drivers = volume.OneDriver(c.driver)
			f.api.Add(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}, Provisioner: c.driver, Parameters: map[string]string{c.parameter: c.value}})
			f.addPod("a-0", "n0", func(_ *v1.Pod, pv *v1.PersistentVolume) {
				pv.Spec.CSI.Driver = c.driver
				pv.Spec.StorageClassName = c.classInUse
			})
			f.start()

			want(t, f.report(Query{}).Instance.Problems, func(p status.Problem) string { return p.Code }, c.want...)
		})
	}
}
