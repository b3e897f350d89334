package metricset

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/component-base/metrics"
)

type depthCollector struct {
	Collector
	depth *metrics.Desc
}

func newDepthCollector() *depthCollector {
	c := &depthCollector{}
	c.depth = c.Gauge("depth", "Depth.", "queue")
	return c
}

func (c *depthCollector) CollectWithStability(ch chan<- metrics.Metric) {
	ch <- Sample(c.depth, 7, "a")
}

// useEachKind registers one metric of each kind, and records a value in it.
func useEachKind(registry metrics.KubeRegistry) error {
	var set Set
	panics, calls := set.Counter("panics_total", "Panics."), set.CounterVec("calls_total", "Calls.", "result")
	limit, nodes := set.Gauge("limit", "Limit."), set.GaugeVec("nodes", "Nodes.", "state")
	sweeps, steps := set.Histogram("sweep_seconds", "Sweeps.", []float64{3}), set.HistogramVec("step_seconds", "Steps.", []float64{4}, "step")
	if err := set.Register(registry, newDepthCollector()); err != nil {
		return err
	}
	panics.Inc()
	calls.WithLabelValues("ok").Inc()
	limit.Set(2)
	nodes.WithLabelValues("off").Set(5)
	sweeps.Observe(1)
	steps.WithLabelValues("fence").Observe(1)
	return nil
}

func TestEveryMetricIsServed(t *testing.T) {
	registry := metrics.NewKubeRegistry()
	if err := useEachKind(registry); err != nil {
		t.Fatal(err)
	}
	page := httptest.NewRecorder()
	metrics.HandlerFor(registry, metrics.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
	for _, want := range []string{
		"[ALPHA] Panics.\n# TYPE panics_total counter\npanics_total 1\n",
		"[ALPHA] Calls.\n# TYPE calls_total counter\ncalls_total{result=\"ok\"} 1\n",
		"[ALPHA] Limit.\n# TYPE limit gauge\nlimit 2\n",
		"[ALPHA] Nodes.\n# TYPE nodes gauge\nnodes{state=\"off\"} 5\n",
		"[ALPHA] Sweeps.\n# TYPE sweep_seconds histogram\nsweep_seconds_bucket{le=\"3\"} 1\n",
		"[ALPHA] Steps.\n# TYPE step_seconds histogram\nstep_seconds_bucket{step=\"fence\",le=\"4\"} 1\n",
		"[ALPHA] Depth.\n# TYPE depth gauge\ndepth{queue=\"a\"} 7\n",
	} {
		if !strings.Contains(page.Body.String(), want) {
			t.Errorf("%q is missing from:\n%s", want, page.Body)
		}
	}
}

func TestMetricsNeedNoRegistry(t *testing.T) {
	if err := useEachKind(nil); err != nil {
		t.Error(err)
	}
}

func TestDuplicatesAreRefused(t *testing.T) {
	registry := metrics.NewKubeRegistry()
	if err := useEachKind(registry); err != nil {
		t.Fatal(err)
	}
	if err := useEachKind(registry); err == nil || !strings.Contains(err.Error(), "panics_total") {
		t.Errorf("got %v, want an error that names the metric", err)
	}
	if err := new(Set).Register(registry, newDepthCollector()); err == nil {
		t.Error("a collector was registered twice")
	}
}
