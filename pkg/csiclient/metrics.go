package csiclient

import (
	"time"

	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Kinds of malformed replies.
const (
	malformedOversize  = "oversize"
	malformedUTF8      = "invalid_utf8"
	malformedToken     = "repeated_token"
	malformedEndless   = "endless_list"
	malformedCondition = "undecodable_condition"
)

type clientMetrics struct {
	connected  *metrics.Gauge
	reconnects *metrics.Counter
	outcomes   *metrics.CounterVec
	skipped    *metrics.CounterVec
	malformed  *metrics.CounterVec
	// probes and probeDuration have the names that KEP-1432 gives them.
	probes        *metrics.CounterVec
	probeDuration *metrics.HistogramVec
}

func newMetrics(registry metrics.KubeRegistry) (*clientMetrics, error) {
	var set metricset.Set
	i := &clientMetrics{
		connected: set.Gauge("ha_sidecar_csi_connected",
			"1 while the driver is connected and has reported its name and capabilities, else 0."),
		reconnects: set.Counter("ha_sidecar_csi_reconnects_total",
			"Times that the driver was connected again after its connection was lost."),
		outcomes: set.CounterVec("ha_sidecar_csi_call_outcomes_total",
			"CSI calls by method and outcome: ok, final, uncertain, retry. Calls refused for lack of a connection are retry.", "method", "outcome"),
		skipped: set.CounterVec("ha_sidecar_csi_skipped_entries_total",
			"Entries of the driver's health replies that could not be used, by reason.", "reason"),
		malformed: set.CounterVec("ha_sidecar_csi_malformed_replies_total",
			"Replies of the driver that break the CSI spec or a limit, by kind.", "kind"),
		probes: set.CounterVec("csi_volume_health_probe_total",
			"Questions to the driver about the health of volumes, by method and result: success or error. A list counts once.", "method", "result"),
		probeDuration: set.HistogramVec("csi_volume_health_probe_duration_seconds",
			"Duration of those questions, by method.", []float64{0.1, 0.25, 0.5, 1, 2.5, 5, 10, 15, 30}, "method"),
	}
	return i, set.Register(registry)
}

func (i *clientMetrics) outcome(method string, outcome volume.Outcome) {
	i.outcomes.WithLabelValues(method, string(outcome)).Inc()
}

func (i *clientMetrics) probe(method string, took time.Duration, err error) {
	result := "success"
	if err != nil {
		result = "error"
	}

	i.probes.WithLabelValues(method, result).Inc()
	i.probeDuration.WithLabelValues(method).Observe(took.Seconds())
}
