package capacity

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

// controllerMetrics are the counters. collector computes the gauges.
type controllerMetrics struct {
	set *metricset.Set

	lookups *metrics.CounterVec
	writes  *metrics.CounterVec
	panics  *metrics.Counter
}

func newMetrics() *controllerMetrics {
	set := &metricset.Set{}
	return &controllerMetrics{
		set: set,
		lookups: set.CounterVec("ha_sidecar_capacity_lookups_total",
			"GetCapacity calls, by result.", "result"),
		writes: set.CounterVec("ha_sidecar_capacity_writes_total",
			"Requests to write CSIStorageCapacity objects, by verb and result.", "verb", "result"),
		panics: set.Counter("ha_sidecar_capacity_panics_total",
			"Panics caught while working on an item."),
	}
}

func result(err error) string {
	if err != nil {
		return "error"
	}
	return "ok"
}

// collector computes gauges at scrape time. The first three have external-provisioner's names.
type collector struct {
	metricset.Collector
	c                                         *Controller
	goal, current, obsolete, failing, refused *metrics.Desc
}

func newCollector(c *Controller) *collector {
	k := &collector{c: c}
	k.goal = k.Gauge("csistoragecapacities_desired_goal", "Desired CSIStorageCapacity objects.")
	k.current = k.Gauge("csistoragecapacities_desired_current", "Desired CSIStorageCapacity objects that exist.")
	k.obsolete = k.Gauge("csistoragecapacities_obsolete", "Obsolete CSIStorageCapacity objects that await deletion.")
	k.failing = k.Gauge("ha_sidecar_capacity_failing", "CSIStorageCapacity objects whose last GetCapacity call or write failed.")
	k.refused = k.Gauge("ha_sidecar_capacity_refused", "1 for each verb that the API server refuses on CSIStorageCapacity objects.", "verb")
	return k
}

// CollectWithStability implements metrics.StableCollector.
func (k *collector) CollectWithStability(ch chan<- metrics.Metric) {
	goal, current, obsolete := k.c.counts()
	for d, n := range map[*metrics.Desc]int{k.goal: goal, k.current: current, k.obsolete: obsolete, k.failing: len(k.c.queue.Failed())} {
		ch <- metricset.Sample(d, n)
	}

	for _, verb := range k.c.access.verbs() {
		ch <- metricset.Sample(k.refused, 1, verb)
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
