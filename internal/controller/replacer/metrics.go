package replacer

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

type replacerMetrics struct {
	deletions *metrics.CounterVec
	panics    *metrics.Counter
}

func newMetrics(registry metrics.KubeRegistry) (*replacerMetrics, error) {
	var set metricset.Set
	m := &replacerMetrics{
		deletions: set.CounterVec("ha_sidecar_replacer_deletions_total",
			"Deletions of pods without data on a node whose failover made no progress, by result (ok, failed).", "result"),
		panics: set.Counter("ha_sidecar_replacer_panics_total", "Panics caught while replacing pods."),
	}
	return m, set.Register(registry)
}
