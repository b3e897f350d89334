package outage

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

func newDurations(set *metricset.Set) *metrics.HistogramVec {
	return set.HistogramVec("ha_sidecar_outage_duration_seconds", "Seconds from a failure until the successor of a moved pod was Ready, for each volume.",
		[]float64{5, 10, 20, 30, 45, 60, 90, 120, 180, 300, 600, 1800, 3600}, "failure")
}
