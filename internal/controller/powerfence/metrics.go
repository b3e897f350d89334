package powerfence

import (
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

type powerMetrics struct {
	calls       *metrics.CounterVec
	nodes       *metrics.GaugeVec
	machines    *metrics.GaugeVec
	recentOffs  *metrics.Gauge
	stopped     *metrics.Gauge
	invalidFile *metrics.Gauge
	panics      *metrics.Counter
}

func newMetrics(registry metrics.KubeRegistry) (*powerMetrics, error) {
	var set metricset.Set
	m := &powerMetrics{
		calls: set.CounterVec("ha_sidecar_power_calls_total",
			"Calls of fence agents, by action (off, on, status, identify) and result (ok, failed).", "action", "result"),
		nodes: set.GaugeVec("ha_sidecar_power_nodes",
			"Nodes by the last check of their power devices: ok, no-device, refused, unreachable, reads-off or unchecked.", "state"),
		machines: set.GaugeVec("ha_sidecar_power_machines",
			"Machines with an unfinished power fence, by phase: SwitchingOff, Off or On.", "phase"),
		recentOffs: set.Gauge("ha_sidecar_power_offs_last_hour",
			"Power-offs that this or an earlier leader verified within the last hour."),
		stopped: set.Gauge("ha_sidecar_power_fencing_stopped",
			"1 while no machine is switched off, because a user has stopped that, or a node kept running after its device had reported it off."),
		invalidFile: set.Gauge("ha_sidecar_power_config_invalid",
			"1 while the file of --power-config is refused, and its last good content is in use."),
		panics: set.Counter("ha_sidecar_power_panics_total",
			"Panics caught in the power fence."),
	}
	return m, set.Register(registry)
}

func (c *Controller) updateGauges() {
	counts := map[nodestate.PowerPhase]float64{nodestate.PowerSwitchingOff: 0, nodestate.PowerOff: 0, nodestate.PowerOn: 0}
	for _, node := range c.fencedNodes("") {
		counts[recordOf(node).Phase]++
	}
	for name, count := range counts {
		c.metrics.machines.WithLabelValues(string(name)).Set(count)
	}
	c.metrics.recentOffs.Set(float64(c.offs.CountVerified(c.cfg.Clock.Now())))
}

func oneIf(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
