package nodemonitor

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

type monitorMetrics struct {
	volumes     *metrics.Gauge
	failing     *metrics.Gauge
	lastChecked *metrics.Gauge
	errors      *metrics.Counter
	reports     *metrics.CounterVec
}

func newMetrics(registry metrics.KubeRegistry) (*monitorMetrics, error) {
	var set metricset.Set
	m := &monitorMetrics{
		volumes: set.Gauge("ha_sidecar_node_monitor_volumes",
			"Volumes of the driver in use by pods on this node."),
		failing: set.Gauge("ha_sidecar_node_monitor_failing_volumes",
			"Volumes of the driver that are reported to fail on this node."),
		lastChecked: set.Gauge("ha_sidecar_node_monitor_last_check_timestamp_seconds",
			"When the volumes of this node were last found and checked, in seconds since the epoch."),
		errors: set.Counter("ha_sidecar_node_monitor_errors_total",
			"Errors while finding or checking the volumes of this node."),
		reports: set.CounterVec("ha_sidecar_node_monitor_reports_total",
			"Reports to the API server, by result: written or failed.", "result"),
	}
	return m, set.Register(registry)
}
