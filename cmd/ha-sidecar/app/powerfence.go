package app

import (
	"os"
	"slices"

	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// powerFence switches the machine of a failed node off.
var powerFence = &fenceKind{
	name: "power", scope: volume.ScopeMachine, inCluster: buildPowerFence,
	addFlags: (*Options).addPowerFlags, validate: (*Options).validatePower, command: newPowerCommand,
	selected: func(o *Options) bool { return o.Cluster.PowerConfig != "" },
	rights: func(deps) []permissions.Right {
		return []permissions.Right{
			{Resource: "configmaps", Verbs: "create", Namespace: permissions.OwnNamespace},
			{Resource: "configmaps", Verbs: "get", Namespace: permissions.OwnNamespace, Name: powerfence.StopConfigMap},
			{Resource: "configmaps", Verbs: "get update", Namespace: permissions.OwnNamespace, Name: powerproof.ConfigMapName},
			{Resource: "configmaps", Verbs: "get update", Namespace: permissions.OwnNamespace, Name: powerfence.OffsConfigMap},
		}
	},
}

func (o *Options) addPowerFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.Cluster.PowerConfig, "power-config", o.Cluster.PowerConfig, "file with the nodes' power devices; empty: no machine is switched off")
}

// validatePower ignores the file while failover is off, so that a bad file cannot keep a user from turning failover off.
func (o *Options) validatePower(errs *flagErrors) {
	if o.Cluster.PowerConfig != "" && !o.failoverIsOff() {
		err := power.CheckFile(o.Cluster.PowerConfig)
		errs.addIf(err != nil, "--power-config: %w", err)
	}
}

func buildPowerFence(d deps, c *controllers, f *fence) error {
	controller, err := powerfence.New(powerfence.Config{
		File: d.opts.Cluster.PowerConfig, MaxFailingNodes: d.opts.policy(d.drivers).MaxFailingNodes, Namespace: d.namespace, NodeName: os.Getenv(envNodeName),
		Planner: planner{c}, Heartbeats: c.leases, IsLeader: d.leader.IsLeader,
		MaxSilentNodes: d.opts.policy(d.drivers).MaxSilentNodes, Evidence: c.leases, NoteDestroyed: c.monitor.NoteDestroyed,
		ReconnectTimeout: d.opts.Failover.ReconnectTimeout,
		Client:           d.clients.Work, Informers: d.shared, LeaseInformer: d.leases, Recorder: d.recorder, Subject: d.clusterReference(), Registry: d.registry,
	})
	if err != nil {
		return err
	}
	c.power = controller
	f.tasks = []task{{name: f.kind.controller(), run: controller.Run}}
	f.problems = controller.Problems
	f.waits = controller.Waits
	f.caveats = controller.Caveats
	return nil
}

// planner forwards to failover, which is built later because it asks the power fence for obstacles.
type planner struct{ built *controllers }

// NodesWithOrder implements powerfence.Planner.
func (p planner) NodesWithOrder(order plan.MachineOrder) []string {
	return p.built.decider.NodesWithOrder(order)
}

// Plan implements powerfence.Planner.
func (p planner) Plan() plan.Plan { return p.built.decider.Plan() }

// isDestroyed reports whether the power fence knows that the machine of a deleted Node can never run again.
func (c *controllers) isDestroyed(node string) bool {
	return c.power != nil && slices.Contains(c.power.Destroyed(), node)
}

func (c *controllers) stopErasesDisks(node *v1.Node) bool {
	if c.power == nil {
		return localdisks.ErasedByPlatform(node)
	}
	return c.power.StopErasesDisks(node)
}
