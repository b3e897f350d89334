package metricset

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/component-base/metrics"
)

// NewRegistry returns a registry that is freed together with its owner.
//
// metrics.NewKubeRegistry puts each registry on a global list for ever. A computed gauge refers to its controller, so
// that list would keep the caches of controllers that have long ended. It serves only to show metrics that a version
// of Kubernetes has deprecated, and none of ours has such a version.
func NewRegistry() metrics.KubeRegistry {
	return &registry{Registry: prometheus.NewRegistry()}
}

// registry implements metrics.KubeRegistry. It hides no metric.
type registry struct {
	*prometheus.Registry

	mu sync.Mutex
	// resets has the Reset method of each collector that has one.
	resets []func()
}

func (r *registry) add(collector prometheus.Collector) error {
	if err := r.Registry.Register(collector); err != nil {
		return err
	}

	if resettable, ok := collector.(interface{ Reset() }); ok {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.resets = append(r.resets, resettable.Reset)
	}
	return nil
}

func (r *registry) Register(metric metrics.Registerable) error {
	metric.Create(nil)
	return r.add(metric)
}

func (r *registry) CustomRegister(collector metrics.StableCollector) error {
	collector.Create(nil, collector)
	return r.add(collector)
}

func (r *registry) MustRegister(all ...metrics.Registerable) {
	for _, metric := range all {
		utilruntime.Must(r.Register(metric))
	}
}

func (r *registry) CustomMustRegister(collectors ...metrics.StableCollector) {
	for _, collector := range collectors {
		utilruntime.Must(r.CustomRegister(collector))
	}
}

func (r *registry) RawMustRegister(collectors ...prometheus.Collector) {
	for _, collector := range collectors {
		utilruntime.Must(r.add(collector))
	}
}

func (r *registry) Unregister(collector metrics.Collector) bool {
	return r.Registry.Unregister(collector)
}

func (r *registry) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, reset := range r.resets {
		reset()
	}
}

// RegisterMetaMetrics does nothing. Those metrics are global, and the legacy registry has them.
func (*registry) RegisterMetaMetrics() {}

func (r *registry) Registerer() prometheus.Registerer { return r.Registry }

func (r *registry) Gatherer() prometheus.Gatherer { return r.Registry }
