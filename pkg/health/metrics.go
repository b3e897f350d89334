package health

import (
	"fmt"
	"time"

	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

type monitorMetrics struct {
	sweeps        *metrics.CounterVec
	sweepDuration *metrics.Histogram
	lastComplete  *metrics.Gauge
	skipped       *metrics.Counter
	volumes       *metrics.GaugeVec
	waiting       *metrics.GaugeVec
	unmonitored   *metrics.Gauge
	checks        *metrics.CounterVec
	claimWrites   *metrics.CounterVec
	panics        *metrics.Counter
}

func newMetrics(registry metrics.KubeRegistry) (*monitorMetrics, error) {
	m := &monitorMetrics{
		sweeps: metrics.NewCounterVec(&metrics.CounterOpts{
			Name:           "ha_sidecar_health_sweeps_total",
			Help:           "Sweeps of the driver's volumes, by result: complete, partial or failed.",
			StabilityLevel: metrics.ALPHA,
		}, []string{"result"}),
		sweepDuration: metrics.NewHistogram(&metrics.HistogramOpts{
			Name:           "ha_sidecar_health_sweep_duration_seconds",
			Help:           "Duration of a sweep of the driver's volumes.",
			Buckets:        metrics.ExponentialBuckets(0.005, 2.5, 12),
			StabilityLevel: metrics.ALPHA,
		}),
		lastComplete: metrics.NewGauge(&metrics.GaugeOpts{
			Name:           "ha_sidecar_health_last_complete_sweep_timestamp_seconds",
			Help:           "When the last complete sweep of the driver's volumes ended, in seconds since the epoch; 0 for never.",
			StabilityLevel: metrics.ALPHA,
		}),
		skipped: metrics.NewCounter(&metrics.CounterOpts{
			Name:           "ha_sidecar_health_sweep_entries_skipped_total",
			Help:           "Entries of the driver's answers that could not be used.",
			StabilityLevel: metrics.ALPHA,
		}),
		volumes: metrics.NewGaugeVec(&metrics.GaugeOpts{
			Name:           "ha_sidecar_volumes",
			Help:           "Bound volumes of the driver, by the worst state that any source reports.",
			StabilityLevel: metrics.ALPHA,
		}, []string{"state"}),
		waiting: metrics.NewGaugeVec(&metrics.GaugeOpts{
			Name:           "ha_sidecar_health_unconfirmed",
			Help:           "Reports that are old enough and not confirmed, by what is missing: lease (the node does not renew its Lease), report (the node monitor has stopped) or live-read (the API server did not answer).",
			StabilityLevel: metrics.ALPHA,
		}, []string{"waiting_for"}),
		unmonitored: metrics.NewGauge(&metrics.GaugeOpts{
			Name:           "ha_sidecar_health_unmonitored_nodes",
			Help:           "Nodes with the driver that have no working node monitor.",
			StabilityLevel: metrics.ALPHA,
		}),
		checks: metrics.NewCounterVec(&metrics.CounterOpts{
			Name:           "ha_sidecar_health_checks_total",
			Help:           "Checks of reports before they are confirmed, by result: read, failed, lease-stale or report-stale.",
			StabilityLevel: metrics.ALPHA,
		}, []string{"result"}),
		claimWrites: metrics.NewCounterVec(&metrics.CounterOpts{
			Name:           "ha_sidecar_health_claim_status_writes_total",
			Help:           "Writes of PersistentVolumeClaim.status.healthStatus, by result: written, unsupported, forbidden or failed.",
			StabilityLevel: metrics.ALPHA,
		}, []string{"result"}),
		panics: metrics.NewCounter(&metrics.CounterOpts{
			Name:           "ha_sidecar_health_panics_total",
			Help:           "Panics caught while handling an object, a reply or a sweep.",
			StabilityLevel: metrics.ALPHA,
		}),
	}
	if registry == nil {
		return m, nil
	}
	for _, c := range []metrics.Registerable{m.sweeps, m.sweepDuration, m.lastComplete, m.skipped, m.volumes, m.waiting, m.unmonitored, m.checks, m.claimWrites, m.panics} {
		if err := registry.Register(c); err != nil {
			return nil, fmt.Errorf("registering metric %s: %w", c.FQName(), err)
		}
	}
	return m, nil
}

func (m *Monitor) updateGauges(s *snapshot) {
	counts := s.worstByState()
	rest := len(m.volumes.names)
	for _, state := range []volume.State{volume.StateDegraded, volume.StateInaccessible, volume.StateDataLoss} {
		m.metrics.volumes.WithLabelValues(string(state)).Set(float64(counts[state]))
		rest -= counts[state]
	}
	unknown := max(0, rest)
	if m.hasSwept {
		unknown = min(unknown, m.unreported)
	}
	m.metrics.volumes.WithLabelValues(string(volume.StateUnknown)).Set(float64(unknown))
	m.metrics.volumes.WithLabelValues(string(volume.StateHealthy)).Set(float64(max(0, rest-unknown)))

	waiting := map[Waiting]int{}
	for i := range s.statuses {
		waiting[s.statuses[i].Waiting]++
	}
	for _, w := range []Waiting{WaitingForLease, WaitingForReport, WaitingForRead} {
		m.metrics.waiting.WithLabelValues(string(w)).Set(float64(waiting[w]))
	}
}

func (m *Monitor) recordSweep(sweep volume.Sweep, err error, start time.Time) {
	now := m.cfg.Clock.Now()
	m.metrics.sweepDuration.Observe(now.Sub(start).Seconds())
	m.metrics.skipped.Add(float64(sweep.Skipped))
	switch {
	case err != nil:
		m.metrics.sweeps.WithLabelValues("failed").Inc()
	case sweep.Complete:
		m.metrics.sweeps.WithLabelValues("complete").Inc()
		m.metrics.lastComplete.Set(float64(now.Unix()))
	default:
		m.metrics.sweeps.WithLabelValues("partial").Inc()
	}
}
