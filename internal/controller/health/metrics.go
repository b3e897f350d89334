package health

import (
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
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

	// claimHealth has the name that KEP-1432 gives it, but not its label for the claim, because any pod can read the
	// metrics. adverseCounts are its series, which the event loop owns.
	claimHealth   *metrics.GaugeVec
	adverseCounts map[adverseSeries]int
}

// adverseClaim is a claim whose volume has a condition, by the controller plugin's report.
type adverseClaim struct{ namespace, name, status string }

// adverseSeries identifies the series that counts the adverse claims of one namespace and status.
type adverseSeries struct{ namespace, status string }

func (s adverseSeries) labels() map[string]string {
	return map[string]string{"namespace": s.namespace, "status": s.status}
}

func newMetrics(registry metrics.KubeRegistry) (*monitorMetrics, error) {
	var set metricset.Set
	m := &monitorMetrics{
		sweeps: set.CounterVec("ha_sidecar_health_sweeps_total",
			"Sweeps of the driver's volumes, by result: complete, partial or failed.", "result"),
		sweepDuration: set.Histogram("ha_sidecar_health_sweep_duration_seconds",
			"Duration of a sweep of the driver's volumes.",
			metrics.ExponentialBuckets(0.005, 2.5, 12)),
		lastComplete: set.Gauge("ha_sidecar_health_last_complete_sweep_timestamp_seconds",
			"When the last complete sweep of the driver's volumes ended, in seconds since the epoch; 0 for never."),
		skipped: set.Counter("ha_sidecar_health_sweep_entries_skipped_total",
			"Entries of the driver's answers that could not be used."),
		volumes: set.GaugeVec("ha_sidecar_volumes",
			"Bound volumes of the driver, by the worst state that any source reports.", "state"),
		waiting: set.GaugeVec("ha_sidecar_health_unconfirmed",
			"Reports that are old enough and not confirmed, by what is missing: lease (the node does not renew its Lease), report (the node monitor has stopped) or live-read (the API server did not answer).", "waiting_for"),
		unmonitored: set.Gauge("ha_sidecar_health_unmonitored_nodes",
			"Nodes with the driver that have no working node monitor."),
		checks: set.CounterVec("ha_sidecar_health_checks_total",
			"Checks of reports before they are confirmed, by result: read, failed, lease-stale or report-stale.", "result"),
		claimWrites: set.CounterVec("ha_sidecar_health_claim_status_writes_total",
			"Writes of PersistentVolumeClaim.status.healthStatus, by result: written, unsupported, forbidden or failed.", "result"),
		panics: set.Counter("ha_sidecar_health_panics_total",
			"Panics caught while handling an object, a reply or a sweep."),
		claimHealth: set.GaugeVec("csi_controller_volume_health_status",
			"Claims whose volume the controller plugin reports as Degraded, Inaccessible or DataLoss.", "namespace", "status"),
	}
	return m, set.Register(registry)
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

	m.updateClaimHealth(s)
}

func (m *Monitor) updateClaimHealth(s *snapshot) {
	adverse := sets.New[adverseClaim]()
	for i := range s.statuses {
		if status := &s.statuses[i]; status.Key.Everywhere() {
			adverse.Insert(m.adverseClaimsOf(status)...)
		}
	}

	counts := map[adverseSeries]int{}
	for claim := range adverse {
		counts[adverseSeries{claim.namespace, claim.status}]++
	}

	for series := range m.metrics.adverseCounts {
		if counts[series] == 0 {
			m.metrics.claimHealth.Delete(series.labels())
		}
	}
	for series, count := range counts {
		m.metrics.claimHealth.With(series.labels()).Set(float64(count))
	}
	m.metrics.adverseCounts = counts
}

func (m *Monitor) adverseClaimsOf(status *Status) (adverse []adverseClaim) {
	for _, pv := range m.volumes.of(status.Key.Handle) {
		claim := m.listers.claimOf(pv)
		if claim == nil {
			continue
		}

		for _, condition := range apiConditions(status.Conditions) {
			adverse = append(adverse, adverseClaim{claim.Namespace, claim.Name, string(condition.Status)})
		}
	}
	return adverse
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
