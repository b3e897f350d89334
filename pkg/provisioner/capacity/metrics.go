package capacity

import (
	"k8s.io/component-base/metrics"
)

// controllerMetrics are the counters. collector computes the gauges.
type controllerMetrics struct {
	lookups *metrics.CounterVec
	writes  *metrics.CounterVec
	panics  *metrics.Counter
}

func newMetrics() *controllerMetrics {
	return &controllerMetrics{
		lookups: metrics.NewCounterVec(&metrics.CounterOpts{
			Name: "ha_sidecar_capacity_lookups_total", StabilityLevel: metrics.ALPHA,
			Help: "GetCapacity calls, by result.",
		}, []string{"result"}),
		writes: metrics.NewCounterVec(&metrics.CounterOpts{
			Name: "ha_sidecar_capacity_writes_total", StabilityLevel: metrics.ALPHA,
			Help: "Requests to write CSIStorageCapacity objects, by verb and result.",
		}, []string{"verb", "result"}),
		panics: metrics.NewCounter(&metrics.CounterOpts{
			Name: "ha_sidecar_capacity_panics_total", StabilityLevel: metrics.ALPHA,
			Help: "Panics caught while working on an item.",
		}),
	}
}

func result(err error) string {
	if err != nil {
		return "error"
	}
	return "ok"
}

func (c *Controller) register(r metrics.KubeRegistry) error {
	if r == nil {
		return nil
	}
	for _, metric := range []metrics.Registerable{c.metrics.lookups, c.metrics.writes, c.metrics.panics} {
		if err := r.Register(metric); err != nil {
			return err
		}
	}
	return r.CustomRegister(newCollector(c))
}

// collector computes gauges at scrape time. The first three have external-provisioner's names.
type collector struct {
	metrics.BaseStableCollector
	c                                         *Controller
	goal, current, obsolete, failing, refused *metrics.Desc
}

func newCollector(c *Controller) *collector {
	desc := func(name, help string, labels ...string) *metrics.Desc {
		return metrics.NewDesc(name, help, labels, nil, metrics.ALPHA, "")
	}
	return &collector{
		c:        c,
		goal:     desc("csistoragecapacities_desired_goal", "Desired CSIStorageCapacity objects."),
		current:  desc("csistoragecapacities_desired_current", "Desired CSIStorageCapacity objects that exist."),
		obsolete: desc("csistoragecapacities_obsolete", "Obsolete CSIStorageCapacity objects that await deletion."),
		failing:  desc("ha_sidecar_capacity_failing", "CSIStorageCapacity objects whose last GetCapacity call or write failed."),
		refused:  desc("ha_sidecar_capacity_refused", "1 for each verb that the API server refuses on CSIStorageCapacity objects.", "verb"),
	}
}

// DescribeWithStability implements metrics.StableCollector.
func (k *collector) DescribeWithStability(ch chan<- *metrics.Desc) {
	for _, d := range []*metrics.Desc{k.goal, k.current, k.obsolete, k.failing, k.refused} {
		ch <- d
	}
}

// CollectWithStability implements metrics.StableCollector.
func (k *collector) CollectWithStability(ch chan<- metrics.Metric) {
	goal, current, obsolete := k.c.counts()
	for d, n := range map[*metrics.Desc]int{k.goal: goal, k.current: current, k.obsolete: obsolete, k.failing: len(k.c.queue.Failed())} {
		ch <- metrics.NewLazyConstMetric(d, metrics.GaugeValue, float64(n))
	}
	for _, verb := range k.c.access.verbs() {
		ch <- metrics.NewLazyConstMetric(k.refused, metrics.GaugeValue, 1, verb)
	}
}

// counts returns the numbers of desired, existing desired, and obsolete objects. Nothing is obsolete before
// the first plan.
func (c *Controller) counts() (goal, current, obsolete int) {
	items := c.desired.all()
	for it, count := range c.store.items() {
		if _, wanted := items[it]; wanted {
			current++
			obsolete += count - 1
		} else if items != nil {
			obsolete += count
		}
	}
	return len(items), current, obsolete
}
