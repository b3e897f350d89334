package failover

import (
	"time"

	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// failoverMetrics are labelled only with actions and reasons.
type failoverMetrics struct {
	decisions    *metrics.CounterVec
	answers      *metrics.GaugeVec
	breakerOpen  *metrics.Gauge
	halfOpen     *metrics.Gauge
	failingNodes *metrics.Gauge
	nodeLimit    *metrics.Gauge
	duration     *metrics.Histogram
	panics       *metrics.Counter
}

// newMetrics creates and registers the metrics. With a nil registry they do nothing.
func newMetrics(registry metrics.KubeRegistry) (*failoverMetrics, error) {
	var set metricset.Set
	m := &failoverMetrics{
		decisions: set.CounterVec("ha_sidecar_failover_decisions_total",
			"Decisions on a volume of a node, counted when the action or its first reason changes.", "action", "reason"),
		answers: set.GaugeVec("ha_sidecar_failover_answers",
			"Unhealthy volumes by current action and reason.", "action", "reason"),
		breakerOpen: set.Gauge("ha_sidecar_failover_breaker_open",
			"1 while the circuit breaker is open or half-open: too many nodes fail, and nothing is moved but trials."),
		halfOpen: set.Gauge("ha_sidecar_failover_breaker_half_open",
			"1 while the circuit breaker is half-open: pods are moved as trials."),
		failingNodes: set.Gauge("ha_sidecar_failover_failing_nodes",
			"Nodes that count for the breaker: not Ready, or with a volume confirmed inaccessible. A node stops counting once its pods have left."),
		nodeLimit: set.Gauge("ha_sidecar_failover_failing_nodes_limit",
			"How many nodes may fail before the breaker opens; -1 for any number."),
		duration: set.Histogram("ha_sidecar_failover_decide_duration_seconds",
			"Time to gather a snapshot and decide.",
			metrics.ExponentialBuckets(0.0001, 4, 8)),
		panics: set.Counter("ha_sidecar_failover_decide_panics_total",
			"Panics caught while deciding; nothing is decided then."),
	}
	return m, set.Register(registry)
}

// observe records one plan.
func (m *failoverMetrics) observe(p plan.Plan, took time.Duration) {
	m.duration.Observe(took.Seconds())
	m.failingNodes.Set(float64(len(p.Breaker.Failing)))
	m.nodeLimit.Set(float64(p.Breaker.Limit))
	m.breakerOpen.Set(oneIf(p.Breaker.State != status.BreakerClosed))
	m.halfOpen.Set(oneIf(p.Breaker.State == status.BreakerHalfOpen))

	m.answers.Reset()
	for _, vol := range p.Volumes {
		why := vol.Findings.Primary()
		m.answers.WithLabelValues(string(why.Effect()), string(why.Reason)).Inc()
	}
}

func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
