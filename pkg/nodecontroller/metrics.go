package nodecontroller

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

// nodeMetrics are the controller's metrics. They name no node and no pod.
type nodeMetrics struct {
	set *metricset.Set

	failed  *metrics.Gauge
	stopped *metrics.Gauge
	pods    *metrics.CounterVec
}

func newMetrics() *nodeMetrics {
	set := &metricset.Set{}
	return &nodeMetrics{
		set: set,
		failed: set.Gauge("ha_sidecar_nodecontroller_failed_nodes",
			"Nodes that are not Ready."),
		stopped: set.Gauge("ha_sidecar_nodecontroller_evictions_stopped",
			"1 while no pod is removed from a failed node, because no Ready node can take its pods."),
		pods: set.CounterVec("ha_sidecar_nodecontroller_pods_total",
			"Pods of failed nodes that were removed, and evictions of them that a disruption budget refused.", "result"),
	}
}
