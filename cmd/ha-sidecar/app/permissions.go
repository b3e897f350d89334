package app

import (
	"context"
	"os"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
)

// checkTimeout lets a report arrive even if the API server does not answer.
const checkTimeout = 10 * time.Second

const (
	// readyPoll is how often awaitRights looks at results that are in memory.
	readyPoll = 50 * time.Millisecond
	// manifestDelay spares an ordinary start the reviews of all rights.
	manifestDelay = 3 * time.Second
)

// denialsInterval is the time between the leader's own checks of its permissions, each of which takes dozens of requests.
const denialsInterval = 10 * time.Minute

// watchRights checks the rights without which a controller beside a driver cannot work, for /readyz and awaitRights.
func (p *process) watchRights(group *runner.Group, d deps) {
	if p.opts.endpoint() == "" && !p.opts.elects() {
		return // there is neither a probe nor an election to hold back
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

// awaitRights returns once the controllers beside a driver could work, or ctx has ended. A process that held the leases
// before that would stop the upstream sidecars, and do none of their work. Meanwhile it prints the missing rights.
func (p *process) awaitRights(ctx context.Context, d deps, c *controllers) {
	rights := permissions.Leases(leaseNames(p.name(), p.enabled))
	for _, need := range d.neededRights(p.enabled, c) {
		rights = append(rights, need.Rights...)
	}

	defer p.caches.quietDenials.Store(false)

	var printed string
	for patience := manifestDelay; ; patience = checkTimeout {
		err := wait.PollUntilContextTimeout(ctx, readyPoll, patience, true, func(context.Context) (bool, error) {
			return p.rights.Ready() == nil && p.caches.ready() == nil, nil
		})
		if err == nil || ctx.Err() != nil {
			return
		}

		printed = d.printMissingRights(ctx, rights, printed)

		// Without a manifest, only the informers' errors name what the API server refuses.
		p.caches.quietDenials.Store(printed != "")
	}
}

// printMissingRights prints their manifest unless it equals the last one, and returns it.
func (d deps) printMissingRights(ctx context.Context, rights []permissions.Right, last string) string {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()

	manifest, err := permissions.Manifest(ctx, d.clients.Reviews, d.namespace, rights)
	if err != nil {
		klog.FromContext(ctx).V(2).Info("Could not find out which rights are missing", "err", err)
		return last
	}

	if manifest != "" && manifest != last {
		// The chart's roles name the leases, which are named after the driver.
		klog.FromContext(ctx).Error(nil, "ha-sidecar lacks rights, so it takes no Lease and is not ready. Apply the manifest that follows, as docs/sidecar/container.md shows",
			"note", "the driver calls itself "+d.drivers.Name()+": with the chart, driver.name must be the same")
		// The log would quote the lines. One write keeps other messages out of them.
		_, _ = os.Stderr.WriteString(manifest)
	}
	return manifest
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
		if f.kind.rights != nil {
			needs = append(needs, permissions.Need{Purpose: f.kind.controller(), Rights: f.kind.rights(d), ForMoves: true})
		}
	}

	if c.decider != nil {
		needs = append(needs, permissions.Need{Purpose: controllerFailover, Rights: permissions.Failover, ForMoves: true},
			permissions.Need{Purpose: "checking webhooks", Rights: permissions.Webhooks})
	}

	if c.mover != nil && d.opts.enforces() && len(c.fencesInUse()) > 0 {
		needs = append(needs, permissions.Need{Purpose: "keeping the holds of deleted Nodes", Rights: permissions.StoredHolds(d.drivers.Name())})
	}

	if d.keepsHistory(c) {
		needs = append(needs, permissions.Need{Purpose: "keeping the history of outages", Rights: permissions.History(leaseName(ownLease, d.drivers.Name())), Optional: true})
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
