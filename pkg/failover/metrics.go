package failover

import (
	"fmt"
	"time"

	"k8s.io/component-base/metrics"
)

// failoverMetrics are labelled only with actions and codes.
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
	m := &failoverMetrics{
		decisions: metrics.NewCounterVec(&metrics.CounterOpts{
			Name: "ha_sidecar_failover_decisions_total", StabilityLevel: metrics.ALPHA,
			Help: "Decisions on a volume of a node, counted when the action or its first reason changes.",
		}, []string{"action", "reason"}),
		answers: metrics.NewGaugeVec(&metrics.GaugeOpts{
			Name: "ha_sidecar_failover_answers", StabilityLevel: metrics.ALPHA,
			Help: "Unhealthy volumes by current action and reason.",
		}, []string{"action", "reason"}),
		breakerOpen: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_failover_breaker_open", StabilityLevel: metrics.ALPHA,
			Help: "1 while the circuit breaker is open or half-open: too many nodes fail, and nothing is moved but trials.",
		}),
		halfOpen: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_failover_breaker_half_open", StabilityLevel: metrics.ALPHA,
			Help: "1 while the circuit breaker is half-open: pods are moved as trials.",
		}),
		failingNodes: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_failover_failing_nodes", StabilityLevel: metrics.ALPHA,
			Help: "Nodes that count for the breaker: not Ready, or with a volume confirmed inaccessible.",
		}),
		nodeLimit: metrics.NewGauge(&metrics.GaugeOpts{
			Name: "ha_sidecar_failover_failing_nodes_limit", StabilityLevel: metrics.ALPHA,
			Help: "How many nodes may fail before the breaker opens; -1 for any number.",
		}),
		duration: metrics.NewHistogram(&metrics.HistogramOpts{
			Name: "ha_sidecar_failover_decide_duration_seconds", StabilityLevel: metrics.ALPHA,
			Help:    "Time to gather a snapshot and decide.",
			Buckets: metrics.ExponentialBuckets(0.0001, 4, 8),
		}),
		panics: metrics.NewCounter(&metrics.CounterOpts{
			Name: "ha_sidecar_failover_decide_panics_total", StabilityLevel: metrics.ALPHA,
			Help: "Panics caught while deciding; nothing is decided then.",
		}),
	}
	if registry == nil {
		return m, nil
	}
	for _, metric := range []metrics.Registerable{m.decisions, m.answers, m.breakerOpen, m.halfOpen, m.failingNodes, m.nodeLimit, m.duration, m.panics} {
		if err := registry.Register(metric); err != nil {
			return nil, fmt.Errorf("registering metric %s: %w", metric.FQName(), err)
		}
	}
	return m, nil
}

// observe records one decision.
func (m *failoverMetrics) observe(d Decision, took time.Duration) {
	m.duration.Observe(took.Seconds())
	m.failingNodes.Set(float64(len(d.Brake.Failing)))
	m.nodeLimit.Set(float64(d.Brake.Limit))
	m.breakerOpen.Set(oneIf(d.Brake.Open))
	m.halfOpen.Set(oneIf(d.Brake.State == BreakerHalfOpen))
	m.answers.Reset()
	for _, a := range d.Answers {
		m.answers.WithLabelValues(string(a.Action), string(a.Primary().Code)).Inc()
	}
}

func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
