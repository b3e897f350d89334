package dependency

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
)

// checkDrivers reports what no setting of ha-sidecar can change about a driver.
func (c *check) checkDrivers() {
	drivers, _ := c.csiDrivers.List(labels.Everything()) // listers do not fail
	slices.SortFunc(drivers, func(a, b *storagev1.CSIDriver) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range drivers {
		if !c.cfg.Drivers.Has(d.Name) {
			continue
		}

		known := catalog.DriverNamed(d.Name)
		if known.Platform != nil && known.Platform.DetachNeedsHost {
			c.result.risks = append(c.result.risks, risk{
				concerns: func(pod *v1.Pod) bool { return slices.Contains(c.driversOf(pod), d.Name) },
				blocks:   true, needsHost: true, fault: detachNeedsHost,
				message: known.Platform.Name + " detaches no disk from a VM whose host has lost power",
			})
		}
	}
}
