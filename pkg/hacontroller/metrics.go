package hacontroller

import (
	"fmt"

	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

// stepMetrics are the controller's metrics. They name no pod, node or volume.
type stepMetrics struct {
	set *metricset.Set

	steps    *metrics.HistogramVec
	refusals *metrics.CounterVec
	failures *metrics.Counter
	panics   *metrics.Counter
}

func newStepMetrics() *stepMetrics {
	set := &metricset.Set{}
	return &stepMetrics{
		set: set,
		steps: set.HistogramVec("ha_sidecar_failover_step_seconds",
			"Seconds from the signal, or from the discovery of a record, until a step of a failover was acknowledged.",
			[]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 120, 300, 600}, "step"),
		refusals: set.CounterVec("ha_sidecar_failover_refusals_total",
			"Pods, attachments and nodes that a failover did not touch or that hold it up, by reason.", "reason"),
		failures: set.Counter("ha_sidecar_failover_step_failures_total",
			"Failed failover steps that were reported in an event."),
		panics: set.Counter("ha_sidecar_failover_panics_total",
			"Panics caught while working on a node."),
	}
}

func (m *stepMetrics) register(r metrics.KubeRegistry) error {
	if err := m.set.Register(r); err != nil {
		return fmt.Errorf("hacontroller: %w", err)
	}
	return nil
}
