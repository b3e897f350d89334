package app

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
)

// checkTimeout lets a report arrive even if the API server does not answer.
const checkTimeout = 10 * time.Second

// denialsInterval is the time between the leader's own checks of its permissions, each of which takes dozens of requests.
const denialsInterval = 10 * time.Minute

// watchRights lets /readyz name the rights without which a controller beside a driver cannot work.
func (p *process) watchRights(group *runner.Group, d deps) {
	if p.opts.endpoint() == "" {
		return
	}

	var rights []permissions.Right
	for _, row := range descriptors(p.enabled) {
		rights = append(rights, row.rights...)
	}
	if p.opts.elects() {
		rights = append(rights, permissions.Leases(leaseNames(p.name(), p.enabled))...)
	}

	group.Go("permissions", func(ctx context.Context) error { return p.rights.Run(ctx, d.clients.Reviews, d.namespace, rights) })
}

// denialsTask lets the gauges show a missing permission even if no user runs ha-sidecar status.
func denialsTask(d deps, enabled []string, c *controllers) task {
	return task{name: "denials", run: func(ctx context.Context) error {
		return wait.PollUntilContextCancel(ctx, denialsInterval, false, func(ctx context.Context) (done bool, _ error) {
			d.refreshDenials(ctx, enabled, c)
			return false, nil
		})
	}}
}

// refreshDenials checks the permissions. It keeps the last result if the caller has given up meanwhile.
func (d deps) refreshDenials(ctx context.Context, enabled []string, c *controllers) {
	d.checkRightToPatchPods(ctx, c)

	denials := d.checkPermissions(ctx, enabled, c)
	if ctx.Err() == nil {
		c.denials.Store(&denials)
	}
}

func (c *controllers) lastDenials() []permissions.Denial { return ptr.Deref(c.denials.Load(), nil) }

// checkPermissions asks the API server for what the enabled controllers need.
func (d deps) checkPermissions(ctx context.Context, enabled []string, c *controllers) []permissions.Denial {
	if d.node != nil {
		return nil // its role is smaller, and no Lease leads to it
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	denials := permissions.Check(ctx, d.clients.Reviews, d.namespace, d.neededRights(enabled, c))
	holdsNodes := d.opts.enforces() && c.decider != nil
	if len(denials) > 0 || !holdsNodes {
		return denials
	}

	// RBAC allows the hold, but an admission policy or a webhook may still refuse it. Try it on any one node.
	nodes := d.shared.Core().V1().Nodes().Informer().GetStore().ListKeys()
	if len(nodes) == 0 {
		return nil
	}
	return permissions.CheckHold(ctx, d.clients.Work.CoreV1().Nodes(), d.drivers.Name(), slices.Max(nodes))
}

// neededRights lists the permissions that the process needs with its present controllers, fences and mode.
func (d deps) neededRights(enabled []string, c *controllers) []permissions.Need {
	needs := []permissions.Need{{Purpose: "every controller", Rights: permissions.Common, ForMoves: true}}

	for _, row := range descriptors(enabled) {
		forMoves := row.name == controllerHealth || row.name == controllerAttacher
		needs = append(needs, permissions.Need{Purpose: row.name, Rights: row.rights, ForMoves: forMoves})
	}

	for _, f := range c.fencesInUse() {
		kind := f.kind
		rights := kind.rights
		if kind.driverRights != nil {
			rights = slices.Concat(rights, kind.driverRights(d.drivers.Name()))
		}
		needs = append(needs, permissions.Need{Purpose: kind.controller(), Rights: rights, ForMoves: true})
	}

	if c.decider != nil {
		needs = append(needs, permissions.Need{Purpose: controllerFailover, Rights: permissions.Failover, ForMoves: true},
			permissions.Need{Purpose: "checking webhooks", Rights: permissions.Webhooks})
	}

	if c.mover != nil && d.opts.enforces() && len(c.fencesInUse()) > 0 {
		needs = append(needs, permissions.Need{Purpose: "keeping the holds of deleted Nodes", Rights: permissions.StoredHolds(d.drivers.Name())})
	}

	moving := permissions.Need{Purpose: "moving pods", Rights: permissions.Moving, ForMoves: d.opts.enforces()}
	switch {
	case d.opts.enforces():
		moving.Remedy = permissions.Upgrade + "; the chart grants it with failover.mode=enforce"
	case len(c.operations()) > 0:
		moving.Remedy = "observe has to finish a move that enforce began: set rbac.finishMoves=true in the chart until that is done"
	default:
		return needs
	}
	return append(needs, moving)
}
