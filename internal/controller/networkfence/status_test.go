package networkfence

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestPowerTaintLiftsADeletedNodesFenceOnlyForItsBoot(t *testing.T) {
	for boot, lifted := range map[string]bool{"this": true, "earlier": false} {
		run(t, func(f *fixture) {
			f.changeNode(machine("uuid", "this"))
			f.mustFence("a")
			f.changeNode(tainted(v1.TaintNodeOutOfService, volume.PowerTaintValue(boot)))
			f.deleteNode()
			advance(time.Hour)
			f.wantLifted(lifted)
			waits := f.fencer.Waits()
			if named := len(waits) == 1 && strings.Contains(waits[0].Remedy, annotationMachineOff); named == lifted {
				t.Errorf("after a taint for %s boot, the waits are %+v", boot, waits)
			}
		})
	}
}
