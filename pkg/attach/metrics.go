package attach

import "k8s.io/component-base/metrics"

const (
	namespace = "ha_sidecar"
	subsystem = "attach"
)

// controllerMetrics are the counters. The gauges are in collector.
type controllerMetrics struct {
	operations *metrics.CounterVec
	fences     *metrics.CounterVec
	held       *metrics.CounterVec
	panics     *metrics.Counter
	lists      *metrics.CounterVec
	repaired   *metrics.Counter
}

func newMetrics() *controllerMetrics {
	vec := func(name, help string, labels ...string) *metrics.CounterVec {
		return metrics.NewCounterVec(&metrics.CounterOpts{
			Namespace: namespace, Subsystem: subsystem, Name: name, Help: help, StabilityLevel: metrics.ALPHA,
		}, labels)
	}
	return &controllerMetrics{
		operations: vec("operations_total", "Calls to the driver to publish or unpublish a volume, by outcome.", "operation", "outcome"),
		fences:     vec("fences_total", "Requests to fence a VolumeAttachment, by result.", "result"),
		held:       vec("held_back_total", "VolumeAttachments that had to wait, by cause: a detach from another node, a node's hold, a fence record, a late call, or use by a Ready node.", "cause"),
		lists:      vec("published_lists_total", "Times the driver was asked where its volumes are published, by result.", "result"),
		repaired: metrics.NewCounter(&metrics.CounterOpts{
			Namespace: namespace, Subsystem: subsystem, Name: "repairs_total", StabilityLevel: metrics.ALPHA,
			Help: "Attachments that the driver listed as gone, twice in a row, and that were published again or released.",
		}),
		panics: metrics.NewCounter(&metrics.CounterOpts{
			Namespace: namespace, Subsystem: subsystem, Name: "panics_total", StabilityLevel: metrics.ALPHA,
			Help: "Panics caught while working on an item.",
		}),
	}
}

func (c *Controller) register(r metrics.KubeRegistry) error {
	if r == nil {
		return nil
	}
	m := c.metrics
	for _, metric := range []metrics.Registerable{m.operations, m.fences, m.held, m.panics, m.lists, m.repaired} {
		if err := r.Register(metric); err != nil {
			return err
		}
	}
	return r.CustomRegister(newCollector(c))
}

// collector reads the queues and the ledger at scrape time.
type collector struct {
	metrics.BaseStableCollector
	c                                                 *Controller
	depth, oldest, keys, uncertain, orphans, rechecks *metrics.Desc
}

func newCollector(c *Controller) *collector {
	desc := func(name, help string, labels ...string) *metrics.Desc {
		return metrics.NewDesc(namespace+"_"+subsystem+"_"+name, help, labels, nil, metrics.ALPHA, "")
	}
	return &collector{
		c:      c,
		depth:  desc("lane_depth", "Items waiting for a worker, by queue.", "lane"),
		oldest: desc("lane_oldest_seconds", "How long the oldest item has waited for a worker, by queue.", "lane"),
		keys:   desc("keys", "Volumes on nodes, by state.", "state"),

		uncertain: desc("uncertain_oldest_seconds", "How long the oldest uncertain attachment has been uncertain."),
		orphans:   desc("orphans", "Volumes published to a node of the cluster without a VolumeAttachment, seen twice in a row."),
		rechecks:  desc("rechecks", "Volumes detached from a node after an uncertain publish. They are detached again, in case it takes effect late."),
	}
}

// DescribeWithStability implements metrics.StableCollector.
func (k *collector) DescribeWithStability(ch chan<- *metrics.Desc) {
	ch <- k.depth
	ch <- k.oldest
	ch <- k.keys
	ch <- k.uncertain
	ch <- k.orphans
	ch <- k.rechecks
}

// CollectWithStability implements metrics.StableCollector.
func (k *collector) CollectWithStability(ch chan<- metrics.Metric) {
	for _, q := range k.c.queues.all() {
		n, oldest := q.Backlog()
		ch <- metrics.NewLazyConstMetric(k.depth, metrics.GaugeValue, float64(n), q.label)
		ch <- metrics.NewLazyConstMetric(k.oldest, metrics.GaugeValue, oldest.Seconds(), q.label)
	}
	counts, detached := k.c.ledger.count()
	for _, s := range states {
		ch <- metrics.NewLazyConstMetric(k.keys, metrics.GaugeValue, float64(counts[s]), string(s))
	}
	ch <- metrics.NewLazyConstMetric(k.uncertain, metrics.GaugeValue, k.c.ledger.oldestUncertain().Seconds())
	ch <- metrics.NewLazyConstMetric(k.orphans, metrics.GaugeValue, float64(k.c.orphans.count()))
	ch <- metrics.NewLazyConstMetric(k.rechecks, metrics.GaugeValue, float64(detached))
}
