package metricset

import "k8s.io/component-base/metrics"

// Collector declares gauges that are computed at each scrape. The type that embeds it adds CollectWithStability.
type Collector struct {
	metrics.BaseStableCollector
	gauges []*metrics.Desc
}

// Gauge adds a gauge.
func (c *Collector) Gauge(name, help string, labels ...string) *metrics.Desc {
	gauge := metrics.NewDesc(name, help, labels, nil, metrics.ALPHA, "")
	c.gauges = append(c.gauges, gauge)
	return gauge
}

// DescribeWithStability implements metrics.StableCollector.
func (c *Collector) DescribeWithStability(ch chan<- *metrics.Desc) {
	for _, gauge := range c.gauges {
		ch <- gauge
	}
}

// Sample is the current value of a Collector's gauge.
func Sample[N int | float64](gauge *metrics.Desc, value N, labels ...string) metrics.Metric {
	return metrics.NewLazyConstMetric(gauge, metrics.GaugeValue, float64(value), labels...)
}
