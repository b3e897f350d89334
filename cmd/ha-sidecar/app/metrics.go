package app

import (
	"net/http"
	"sync/atomic"
	"time"

	csimetrics "github.com/kubernetes-csi/csi-lib-utils/metrics"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
	csitrans "k8s.io/csi-translation-lib"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

// callMetrics is csi_sidecar_operations_seconds. As in the upstream sidecars, it has the extra label
// "migrated" if the driver replaces an in-tree plugin. A metric's labels are fixed, so it is recreated
// once such a driver has reported its name, which loses the calls recorded until then.
type callMetrics struct{ current atomic.Pointer[manager] }

// manager wraps the interface for atomic.Pointer.
type manager struct{ csimetrics.CSIMetricsManager }

func newCallMetrics() *callMetrics {
	m := &callMetrics{}
	m.current.Store(newManager(""))
	return m
}

func newManager(driver string, more ...csimetrics.MetricsManagerOption) *manager {
	options := append([]csimetrics.MetricsManagerOption{
		csimetrics.WithSubsystem(csimetrics.SubsystemSidecar), csimetrics.WithProcessStartTime(false),
		csimetrics.WithCustomRegistry(metricset.NewRegistry()),
	}, more...)
	return &manager{csimetrics.NewCSIMetricsManagerWithOptions(driver, options...)}
}

// SetDriverName implements csiclient.Metrics. The name never changes.
func (m *callMetrics) SetDriverName(name string) {
	current := m.current.Load()
	if !current.HaveAdditionalLabel(csimetrics.LabelMigrated) && csitrans.New().IsMigratedCSIDriverByName(name) {
		m.current.Store(newManager(name, csimetrics.WithMigration()))
		return
	}
	current.SetDriverName(name)
}

// RecordMetrics implements csiclient.Metrics.
func (m *callMetrics) RecordMetrics(method string, err error, took time.Duration) {
	m.current.Load().RecordMetrics(method, err, took)
}

// HaveAdditionalLabel implements csiclient.Metrics.
func (m *callMetrics) HaveAdditionalLabel(name string) bool {
	return m.current.Load().HaveAdditionalLabel(name)
}

// WithLabelValues implements csiclient.Metrics.
func (m *callMetrics) WithLabelValues(labels map[string]string) (csimetrics.CSIMetricsManager, error) {
	return m.current.Load().WithLabelValues(labels)
}

// registry returns the registry of the current metric.
func (m *callMetrics) registry() metrics.KubeRegistry { return m.current.Load().GetRegistry() }

// metrics collects the registries for each request, because callMetrics may replace its own.
func (p *process) metrics(w http.ResponseWriter, r *http.Request) {
	gatherers := prometheus.Gatherers{p.registry, p.calls.registry(), legacyregistry.DefaultGatherer}
	promhttp.HandlerFor(gatherers, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(w, r)
}
