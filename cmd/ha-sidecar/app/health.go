package app

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// HealthOptions configure the health controller.
type HealthOptions struct {
	Interval       time.Duration
	Confirmations  int
	ConfirmAfter   time.Duration
	SuspectFor     time.Duration
	LegacyAbnormal string
	LeaseGrace     time.Duration
	// ListInterval and GetInterval are the least times between sweeps of a driver that lists the health of its volumes, and
	// of one that is asked for each. Zero means Interval.
	ListInterval, GetInterval time.Duration
}

func (o *Options) addHealthFlags(fs *pflag.FlagSet) {
	h := &o.Health
	fs.DurationVar(&h.Interval, "health-interval", h.Interval, "time between sweeps over the volumes and their failing mounts")
	fs.DurationVar(&h.ListInterval, "list-volumes-interval", h.ListInterval, "least time between sweeps of a driver that lists volume health; 0: --health-interval")
	fs.DurationVar(&h.GetInterval, "monitor-interval", h.GetInterval, "the same for a driver that is asked volume by volume")
	fs.IntVar(&h.Confirmations, "health-confirmations", h.Confirmations, "consecutive sweeps that confirm a verdict")
	fs.DurationVar(&h.ConfirmAfter, "health-confirm-after", h.ConfirmAfter, "age at which a kubelet's report is confirmed")
	fs.DurationVar(&h.SuspectFor, "suspect-for", h.SuspectFor, "how long a node is held for a volume that failed there")
	fs.StringVar(&h.LegacyAbnormal, "legacy-abnormal", h.LegacyAbnormal, "action on an abnormal VolumeCondition: report or failover")
	fs.DurationVar(&h.LeaseGrace, "lease-grace", h.LeaseGrace, "heartbeat age after which a node's reports are not trusted")
}

func (o *Options) validateHealth(errs *flagErrors) {
	h := o.Health
	positive(errs, "health-interval", h.Interval)
	errs.addIf(h.ListInterval < 0, "--list-volumes-interval=%v: must not be negative", h.ListInterval)
	errs.addIf(h.GetInterval < 0, "--monitor-interval=%v: must not be negative", h.GetInterval)
	positive(errs, "health-confirmations", h.Confirmations)
	positive(errs, "health-confirm-after", h.ConfirmAfter)
	positive(errs, "suspect-for", h.SuspectFor)
	positive(errs, "lease-grace", h.LeaseGrace)
	legacy := health.LegacyAbnormal(h.LegacyAbnormal)
	errs.addIf(legacy != health.LegacyReport && legacy != health.LegacyFailover, "--legacy-abnormal=%s: use report or failover", legacy)
}

func buildHealth(_ context.Context, d deps, c *controllers) ([]task, error) {
	h := d.opts.Health
	probesPorts := !d.opts.failoverIsOff()
	c.leases = nodestate.NewLeases(nodestate.Config{
		Client: d.clients.Work, Cache: nodestate.NewLeaseCache(d.leases.GetIndexer()), Nodes: d.shared.Core().V1().Nodes().Lister(), Clock: clock.RealClock{},
		Grace: h.LeaseGrace, Silence: d.opts.Failover.silence(), ReconnectTimeout: d.opts.Failover.ReconnectTimeout,
		ProbePorts: probesPorts, RequireSilence: probesPorts && d.drivers.IsCluster(),
	})

	cfg := health.Config{
		DriverName: d.drivers.Name(), Drivers: d.drivers,
		Client: d.clients.Work, Informers: d.shared, LeaseInformer: d.leases, Leases: c.leases,
		Recorder: d.recorder, Registry: d.registry, Clock: clock.RealClock{},
		Interval: h.Interval, Confirmations: h.Confirmations, ConfirmAfter: h.ConfirmAfter,
		SuspectFor: h.SuspectFor, LegacyAbnormal: health.LegacyAbnormal(h.LegacyAbnormal),
	}

	if d.driver != nil {
		cfg.Sweeper = d.driver
		cfg.QuietInterval = h.GetInterval
		if d.driver.ListsHealth() {
			cfg.QuietInterval = h.ListInterval
		}
	}

	monitor, err := health.New(cfg)
	if err != nil {
		return nil, err
	}
	c.monitor = monitor
	return []task{{name: controllerHealth, run: monitor.Run}}, nil
}

// reportsAbnormal is true if the driver's controller plugin reports a VolumeCondition.
func (d deps) reportsAbnormal() bool {
	return d.driver != nil && d.driver.HealthDialect() == csiclient.DialectLegacy
}

// driverMovesPods is true if the controller plugin's reports move pods, so that a lost path needs no node monitor.
func (d deps) driverMovesPods() bool {
	return d.reportsAbnormal() && d.opts.Health.LegacyAbnormal == string(health.LegacyFailover)
}

// checkHealthSources warns if a sidecar would not learn of a lost path. ha-sidecar cluster has the node monitor by default.
func (d deps) checkHealthSources(c *controllers) []status.Problem {
	if d.driver == nil || c.mover == nil || d.driverMovesPods() || !c.monitor.LacksNodeMonitors() {
		return nil
	}

	remedy := "run the node monitor (nodeMonitor.enabled in the chart)"
	if d.reportsAbnormal() {
		remedy += "; or, to move a pod when the driver reports its volume as abnormal, set --legacy-abnormal=failover (health.legacyAbnormal)"
	}
	return []status.Problem{{
		Code: status.NoHealthSource, Warning: true, Remedy: remedy,
		Message: "no source of volume health is on, so a pod whose volume fails on a running node stays there, unless the kubelet reports the failure",
	}}
}

// checkProbe warns if the kubelets' ports cannot be reached, and a setting relies on them to see whether a machine
// still answers.
func (d deps) checkProbe(c *controllers) []status.Problem {
	if c.monitor == nil {
		return nil
	}

	f := d.opts.Failover
	filtered := c.leases.Evidence().Filtered
	mayFence := d.opts.Cluster.Enabled || f.Fence != noFence.name
	var consequence string
	switch {
	case f.silence() > 0, f.MaxSilentNodes != "":
		consequence = "they would not count as silent if they failed"
	case mayFence && f.ReconnectTimeout > 0:
		consequence = "they would get no time to reconnect before a fence"
		filtered = slices.DeleteFunc(slices.Clone(filtered), d.hasNoKubeletPort)
	default:
		return nil
	}

	if len(filtered) == 0 {
		return nil
	}
	return []status.Problem{{
		Code: status.ProbeBlocked, Warning: true,
		Message: "the kubelets' ports of these nodes cannot be reached, so " + consequence + ": " + text.Names(filtered),
		Remedy:  "allow TCP connections from the pods of ha-sidecar to port 10250 of the nodes; the leader checks again within 10 minutes",
	}}
}

// hasNoKubeletPort is true for a virtual node, for which no rule of a firewall would help.
func (d deps) hasNoKubeletPort(name string) bool {
	node, err := d.shared.Core().V1().Nodes().Lister().Get(name)
	return err != nil || node.Status.DaemonEndpoints.KubeletEndpoint.Port == 0
}

// healthStatus is a health.Status as the page shows it.
type healthStatus struct {
	Volume volume.Handle `json:"volume"`
	// Node is empty for a report of the controller plugin, which applies to all nodes.
	Node         string             `json:"node,omitempty"`
	State        volume.State       `json:"state"`
	Confirmed    bool               `json:"confirmed"`
	Stalled      bool               `json:"stalled,omitempty"`
	WaitingFor   health.Waiting     `json:"waitingFor,omitempty"`
	Since        time.Time          `json:"since,omitzero"`
	ConfirmedAt  time.Time          `json:"confirmedAt,omitzero"`
	SuspectUntil time.Time          `json:"suspectUntil,omitzero"`
	Source       volume.Source      `json:"source"`
	Conditions   []volume.Condition `json:"conditions,omitempty"`
}

// showHealth lists the unhealthy volumes.
func showHealth(c *controllers, _ *http.Request) (any, error) {
	if c.monitor == nil {
		return nil, errDisabled
	}

	list := []healthStatus{}
	for _, s := range c.monitor.Statuses() {
		list = append(list, healthStatus{
			Volume: s.Key.Handle, Node: s.Key.Node, State: s.State, Confirmed: s.Confirmed, Stalled: s.Stalled, WaitingFor: s.Waiting,
			Since: s.Since, ConfirmedAt: s.ConfirmedAt, SuspectUntil: s.SuspectUntil, Source: s.Source, Conditions: s.Conditions,
		})
	}
	return list, nil
}
