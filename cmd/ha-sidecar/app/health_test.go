package app

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

func TestStatusWarnsWithoutASourceOfHealth(t *testing.T) {
	const warning, monitorOnly = "NoHealthSource?", "(nodeMonitor.enabled in the chart)\n"
	for name, c := range map[string]struct {
		capability       csi.ControllerServiceCapability_RPC_Type
		abnormal, report string
		want             []string
	}{
		"the defaults":                    {csiclient.VolumeCondition, "report", "", []string{warning, "nodeMonitor.enabled", "health.legacyAbnormal"}},
		"the driver's reports move pods":  {csiclient.VolumeCondition, "failover", "", []string{""}},
		"a node monitor":                  {csiclient.VolumeCondition, "report", "{}", []string{""}},
		"the driver reports nothing":      {csi.ControllerServiceCapability_RPC_GET_VOLUME, "failover", "", []string{warning, monitorOnly}},
		"the driver's reports lack nodes": {csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH, "failover", "", []string{warning, monitorOnly}},
	} {
		t.Run(name, func(t *testing.T) {
			driver := csiclienttest.Start(t, csi.ControllerServiceCapability_RPC_LIST_VOLUMES, c.capability)
			r := reporterBeside(t, driver, "--failover-mode=enforce", "--legacy-abnormal="+c.abnormal)
			r.shared.Storage().V1().CSINodes().Informer().GetStore().Add(&storagev1.CSINode{
				ObjectMeta: metav1.ObjectMeta{Name: "n1", Annotations: map[string]string{volume.NodeReportKey(csiclienttest.Name): c.report}},
				Spec:       storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: csiclienttest.Name, NodeID: "n1"}}},
			})
			r.wantProblems(t, c.want[0], c.want[1:]...)
		})
	}
}
