package csiprovisioner

import (
	"k8s.io/component-base/metrics"
)

// register registers the metrics, unless the registry is nil.
func (p *Provisioner) register(r metrics.KubeRegistry) error {
	if r == nil {
		return nil
	}
	return r.CustomRegister(&collector{p: p, unread: metrics.NewDesc("ha_sidecar_provisioner_journal_unreadable_records",
		"Journal records that this version cannot read. Their claims are not provisioned.", nil, nil, metrics.ALPHA, "")})
}

// collector counts the unreadable records when it is scraped.
type collector struct {
	metrics.BaseStableCollector
	p      *Provisioner
	unread *metrics.Desc
}

// DescribeWithStability implements metrics.StableCollector.
func (c *collector) DescribeWithStability(ch chan<- *metrics.Desc) { ch <- c.unread }

// CollectWithStability implements metrics.StableCollector.
func (c *collector) CollectWithStability(ch chan<- metrics.Metric) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	ch <- metrics.NewLazyConstMetric(c.unread, metrics.GaugeValue, float64(len(c.p.unreadable)))
}
