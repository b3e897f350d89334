package nodemonitor

import (
	"fmt"

	"k8s.io/component-base/metrics"
)

type monitorMetrics struct {
	volumes     *metrics.Gauge
	failing     *metrics.Gauge
	lastChecked *metrics.Gauge
	errors      *metrics.Counter
	reports     *metrics.CounterVec
}

func newMetrics(registry metrics.KubeRegistry) (*monitorMetrics, error) {
	m := &monitorMetrics{
		volumes: metrics.NewGauge(&metrics.GaugeOpts{
			Name:           "ha_sidecar_node_monitor_volumes",
			Help:           "Volumes of the driver in use by pods on this node.",
			StabilityLevel: metrics.ALPHA,
		}),
		failing: metrics.NewGauge(&metrics.GaugeOpts{
			Name:           "ha_sidecar_node_monitor_failing_volumes",
			Help:           "Volumes of the driver that are reported to fail on this node.",
			StabilityLevel: metrics.ALPHA,
		}),
		lastChecked: metrics.NewGauge(&metrics.GaugeOpts{
			Name:           "ha_sidecar_node_monitor_last_check_timestamp_seconds",
			Help:           "When the volumes of this node were last found and checked, in seconds since the epoch.",
			StabilityLevel: metrics.ALPHA,
		}),
		errors: metrics.NewCounter(&metrics.CounterOpts{
			Name:           "ha_sidecar_node_monitor_errors_total",
			Help:           "Errors while finding or checking the volumes of this node.",
			StabilityLevel: metrics.ALPHA,
		}),
		reports: metrics.NewCounterVec(&metrics.CounterOpts{
			Name:           "ha_sidecar_node_monitor_reports_total",
			Help:           "Reports to the API server, by result: written or failed.",
			StabilityLevel: metrics.ALPHA,
		}, []string{"result"}),
	}
	if registry == nil {
		return m, nil
	}
	for _, c := range []metrics.Registerable{m.volumes, m.failing, m.lastChecked, m.errors, m.reports} {
		if err := registry.Register(c); err != nil {
			return nil, fmt.Errorf("registering metric %s: %w", c.FQName(), err)
		}
	}
	return m, nil
}
