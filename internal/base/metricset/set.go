// Package metricset declares the metrics of a controller, so that none can be left unregistered. All have the
// stability level alpha.
package metricset

import (
	"fmt"

	"k8s.io/component-base/metrics"
)

// Set remembers the metrics that it creates. They record nothing until Register is called. The zero value is ready.
type Set struct{ all []metrics.Registerable }

func add[M metrics.Registerable](s *Set, metric M) M {
	s.all = append(s.all, metric)
	return metric
}

// Counter adds a counter.
func (s *Set) Counter(name, help string) *metrics.Counter {
	return add(s, metrics.NewCounter(&metrics.CounterOpts{Name: name, Help: help, StabilityLevel: metrics.ALPHA}))
}

// CounterVec adds a counter with labels.
func (s *Set) CounterVec(name, help string, labels ...string) *metrics.CounterVec {
	return add(s, metrics.NewCounterVec(&metrics.CounterOpts{Name: name, Help: help, StabilityLevel: metrics.ALPHA}, labels))
}

// Gauge adds a gauge.
func (s *Set) Gauge(name, help string) *metrics.Gauge {
	return add(s, metrics.NewGauge(&metrics.GaugeOpts{Name: name, Help: help, StabilityLevel: metrics.ALPHA}))
}

// GaugeVec adds a gauge with labels.
func (s *Set) GaugeVec(name, help string, labels ...string) *metrics.GaugeVec {
	return add(s, metrics.NewGaugeVec(&metrics.GaugeOpts{Name: name, Help: help, StabilityLevel: metrics.ALPHA}, labels))
}

// Histogram adds a histogram.
func (s *Set) Histogram(name, help string, buckets []float64) *metrics.Histogram {
	return add(s, metrics.NewHistogram(&metrics.HistogramOpts{Name: name, Help: help, Buckets: buckets, StabilityLevel: metrics.ALPHA}))
}

// HistogramVec adds a histogram with labels.
func (s *Set) HistogramVec(name, help string, buckets []float64, labels ...string) *metrics.HistogramVec {
	return add(s, metrics.NewHistogramVec(&metrics.HistogramOpts{Name: name, Help: help, Buckets: buckets, StabilityLevel: metrics.ALPHA}, labels))
}

// Register registers the metrics of the set, and the collectors. With a nil registry it does nothing.
func (s *Set) Register(registry metrics.KubeRegistry, collectors ...metrics.StableCollector) error {
	if registry == nil {
		return nil
	}
	for _, metric := range s.all {
		if err := registry.Register(metric); err != nil {
			return fmt.Errorf("registering metric %s: %w", metric.FQName(), err)
		}
	}
	for _, collector := range collectors {
		if err := registry.CustomRegister(collector); err != nil {
			return fmt.Errorf("registering computed gauges: %w", err)
		}
	}
	return nil
}
