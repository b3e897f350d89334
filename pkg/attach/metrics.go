package attach

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
)

// controllerMetrics are the counters. The gauges are in collector.
type controllerMetrics struct {
	set *metricset.Set

	operations *metrics.CounterVec
	fences     *metrics.CounterVec
	held       *metrics.CounterVec
	panics     *metrics.Counter
	lists      *metrics.CounterVec
	repaired   *metrics.Counter
}

func newMetrics() *controllerMetrics {
	set := &metricset.Set{}
	return &controllerMetrics{
		set: set,
		operations: set.CounterVec("ha_sidecar_attach_operations_total",
			"Calls to the driver to publish or unpublish a volume, by outcome.", "operation", "outcome"),
		fences: set.CounterVec("ha_sidecar_attach_fences_total",
			"Requests to fence a VolumeAttachment, by result.", "result"),
		held: set.CounterVec("ha_sidecar_attach_held_back_total",
			"VolumeAttachments that had to wait, by cause: a detach from another node, a node's hold, a fence record, a late call, or use by a Ready node.", "cause"),
		lists: set.CounterVec("ha_sidecar_attach_published_lists_total",
			"Times the driver was asked where its volumes are published, by result.", "result"),
		repaired: set.Counter("ha_sidecar_attach_repairs_total",
			"Attachments that the driver listed as gone, twice in a row, and that were published again."),
		panics: set.Counter("ha_sidecar_attach_panics_total",
			"Panics caught while working on an item."),
	}
}

// collector reads the queues and the ledger at scrape time.
type collector struct {
	metricset.Collector
	c                                       *Controller
	depth, oldest, keys, uncertain, orphans *metrics.Desc
}

func newCollector(c *Controller) *collector {
	k := &collector{c: c}
	k.depth = k.Gauge("ha_sidecar_attach_lane_depth", "Items waiting for a worker, by queue.", "lane")
	k.oldest = k.Gauge("ha_sidecar_attach_lane_oldest_seconds", "How long the oldest item has waited for a worker, by queue.", "lane")
	k.keys = k.Gauge("ha_sidecar_attach_keys", "Volumes on nodes, by state.", "state")
	k.uncertain = k.Gauge("ha_sidecar_attach_uncertain_oldest_seconds", "How long the oldest uncertain attachment has been uncertain.")
	k.orphans = k.Gauge("ha_sidecar_attach_orphans", "Volumes published to a node of the cluster without a VolumeAttachment, seen twice in a row.")
	return k
}

// CollectWithStability implements metrics.StableCollector.
func (k *collector) CollectWithStability(ch chan<- metrics.Metric) {
	for _, q := range k.c.queues.all() {
		n, oldest := q.Backlog()
		ch <- metricset.Sample(k.depth, n, q.label)
		ch <- metricset.Sample(k.oldest, oldest.Seconds(), q.label)
	}

	counts := k.c.ledger.count()
	for _, s := range states {
		ch <- metricset.Sample(k.keys, counts[s], string(s))
	}

	ch <- metricset.Sample(k.uncertain, k.c.ledger.oldestUncertain().Seconds())
	ch <- metricset.Sample(k.orphans, k.c.orphans.count())
}
