package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
)

// OwnDriver is a CSI driver named Driver that the caller runs, and stops.
type OwnDriver interface {
	ServeController(ctx context.Context, socket string) error
	ServeNode(ctx context.Context, node, socket string) error
}

// StartWithDriver is Start on virtual nodes, with another driver than the simulated one. Rig.Driver and Node.Driver
// are nil, and the nodes cannot be switched off. With ClusterMode, both upstream sidecars run.
func StartWithDriver(ctx context.Context, cfg Config, driver OwnDriver) (*Rig, error) {
	cfg.Log = io.Discard
	r := &Rig{cfg: cfg, release: cmp.Or(cfg.Release, Current)}
	for _, step := range r.ownDriverSteps(driver) {
		if err := step.do(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("starting %s: %w", step.what, err), r.Stop())
		}
	}
	return r, nil
}

func (r *Rig) ownDriverSteps(driver OwnDriver) []step {
	steps := []step{
		{"the control plane", r.startCluster},
		{"the driver", func(ctx context.Context) error { return driver.ServeController(ctx, r.driverSocket()) }},
		{"the nodes", func(ctx context.Context) error { return r.startNodesWith(ctx, driver) }},
	}
	applyChart := r.applyChartsAndPasses
	if r.cfg.ClusterMode {
		applyChart = r.applyClusterChart
		steps = append(steps, step{"the upstream sidecars", func(ctx context.Context) error {
			return errors.Join(r.createCSIDriver(ctx, Driver), r.StartUpstream(ctx, "csi-attacher"), r.StartUpstream(ctx, "csi-provisioner"))
		}})
	}
	if r.cfg.ByHelm {
		return append(steps, step{"the pods of helm install " + r.release.Chart, r.installClusterChart})
	}
	return append(steps, step{"the chart's roles", applyChart}, step{"the node monitors", r.startNodeMonitors}, step{"ha-sidecar", r.startSidecars})
}

func (r *Rig) startNodesWith(ctx context.Context, driver OwnDriver) error {
	for i, name := range r.nodeNames() {
		n := &Node{Name: name, IP: fmt.Sprintf("127.0.0.%d", i+2), rig: r}
		r.Nodes = append(r.Nodes, n)
		if err := driver.ServeNode(ctx, name, n.csiSocket(Driver)); err != nil {
			return err
		}
		if err := n.StartAgent(ctx); err != nil {
			return err
		}
	}
	return r.awaitNodes(ctx)
}
