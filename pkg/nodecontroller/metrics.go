package nodecontroller

import (
	"fmt"

	"k8s.io/component-base/metrics"
)

// nodeMetrics are the controller's metrics. They name no node and no pod.
type nodeMetrics struct {
	failed  *metrics.Gauge
	stopped *metrics.Gauge
	pods    *metrics.CounterVec
}

func newMetrics() *nodeMetrics {
	return &nodeMetrics{
		failed: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_nodecontroller_failed_nodes", StabilityLevel: metrics.ALPHA,
			Help: "Nodes that are not Ready.",
		}),
		stopped: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_nodecontroller_evictions_stopped", StabilityLevel: metrics.ALPHA,
			Help: "1 while no pod is removed from a failed node, because no Ready node can take its pods.",
		}),
		pods: metrics.NewCounterVec(&metrics.CounterOpts{
			Name: "ha_sidecar_nodecontroller_pods_total", StabilityLevel: metrics.ALPHA,
			Help: "Pods of failed nodes that were removed, and evictions of them that a disruption budget refused.",
		}, []string{"result"}),
	}
}

// register does nothing without a registry. The metrics have no effect then.
func (m *nodeMetrics) register(registry metrics.KubeRegistry) error {
	if registry == nil {
		return nil
	}
	for _, metric := range []metrics.Registerable{m.failed, m.stopped, m.pods} {
		if err := registry.Register(metric); err != nil {
			return fmt.Errorf("registering metric %s: %w", metric.FQName(), err)
		}
	}
	return nil
}
