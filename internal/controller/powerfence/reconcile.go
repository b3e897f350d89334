package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the reconciler of the power fence. It takes a failed node through these steps, and records its phase in
// an annotation of the Node:
//  1. Switch the machine off, and read its power device to verify that.
//  2. Taint the Node out-of-service, so that Kubernetes deletes its pods and detaches its volumes.
//  3. Once those have left, switch the machine on.
//  4. Remove the taint and the record when the node reports a new boot.
//
// If the old boot reports again after step 2, the device has switched another machine, and all power fencing stops.

const (
	requestTimeout = 10 * time.Second
	// abandonAfter is how long a fence that is no longer wanted is kept after its "off" could last have taken effect. If
	// the "off" did stop the machine, the node has stopped responding by then.
	abandonAfter = time.Minute
)

// errAwaitsQuota means that a step has not run, to stay within the platform's API quota. It does not count as a
// failure.
var errAwaitsQuota = errors.New("the step waits for the platform's quota")

// progress is what is known of a node between reconciles. Losing it only costs time.
type progress struct {
	// running is true during a reconcile, which owns the other fields.
	running atomic.Bool
	// failures counts the reconciles that failed in a row. retryAt is when the step may be tried again.
	failures int
	retryAt  time.Time
	// attempts counts the attempts that have not shown the machine to be off. It selects the power device to try next.
	attempts int
	// uncertainUntil is how long an "off" of this or an earlier leader may still take effect. It is zero
	// until a record is written or found.
	uncertainUntil time.Time
	// offSince is when the machine was first known to be off. The taint counts for that, but the record alone does not,
	// because a kubelet can write it.
	offSince time.Time
	// firstRenewal is the first renewal since then, and renewingSince is when it was seen.
	firstRenewal, renewingSince time.Time
	// taintedSince is when the taint was first seen. deletionTried is true once we have tried to delete the pods that
	// Kubernetes has left on the tainted node.
	taintedSince  time.Time
	deletionTried bool
	// startCheckedAt is when the machine was switched on, or last checked since.
	startCheckedAt time.Time
	// described is true once this leader has reported what the node waits for. Only the first report takes its start time
	// from the record.
	described bool
	// lastError is why the last step has failed. It is repeated at retryAt.
	lastError string
	// loggedWait is the wait that was last logged, so that each is logged once.
	loggedWait string
}

// reconcile takes the next step for a node. It decides from the caches whether a step is due. runStep then decides
// again from a live read, so that a stale cache switches nothing.
func (c *Controller) reconcile(ctx context.Context, name string, p *progress) error {
	cached, err := c.nodes.Get(name)
	if err != nil {
		return nil //nolint:nilerr // it was deleted, which destroyed.go handles
	}

	v := c.observe(nodestate.NodeWithLease{Node: cached, RenewTime: c.leases.RenewTime(name)}, p)
	c.noteRenewingAfterOff(name, v, p)
	c.waits.set(c.describeWait(cached, v, p))
	if c.cfg.Clock.Now().Before(p.retryAt) && c.waits.get(name).LastError == "" {
		c.waits.setError(name, p.lastError) // Another wait may have come in between.
	}
	p.logWait(ctx, c.waits.get(name))
	c.reportOverdue(ctx, c.waits.get(name))

	next := decide(v)
	switch {
	case next == stepDelay:
		c.warnOnce(ctx, name, EventDelayed, fmt.Sprintf("The machine is switched off at %s unless the node responds, after %s", c.dueAt(cached).UTC().Format(time.RFC3339), c.describeDelay(cached)))
		return nil
	case next == stepPostpone:
		c.warnOnce(ctx, name, EventDelayed, "The pods cannot leave yet: "+move.TaintRemoved.Row().Meaning)
		return nil
	case next == stepStayOff:
		c.warnOnce(ctx, name, EventStaysOff, "The machine is not switched on, because "+v.keptOff)
		return nil
	case next == stepWait, c.cfg.Clock.Now().Before(p.retryAt):
		return nil
	case next == stepDestroyed:
		return c.recordDestroyed(ctx, cached)
	}

	err = errAwaitsQuota
	c.withinQuota(cached, string(next), func() { err = c.runStep(ctx, name, p) })
	return err
}

// renewsAfterOff reports whether the machine was known to be off, and its node renews its Lease with no new boot ID.
func (p *progress) renewsAfterOff(v view) bool { return v.renewing && !p.offSince.IsZero() }

// noteRenewingAfterOff lets the fences of other nodes wait for this one, even if a user has removed its taint.
func (c *Controller) noteRenewingAfterOff(node string, v view, p *progress) {
	if p.renewsAfterOff(v) {
		c.renewingAfterOff.Store(node, true)
	} else {
		c.renewingAfterOff.Delete(node)
	}
}

func (c *Controller) isRenewingAfterOff(node string) bool {
	_, renews := c.renewingAfterOff.Load(node)
	return renews
}

// logWait logs what the fence of a node waits for, whenever that changes.
func (p *progress) logWait(ctx context.Context, wait status.Wait) {
	described := wait.Message + wait.LastError
	if described == p.loggedWait {
		return
	}
	p.loggedWait = described

	if wait.Reason != "" {
		klog.FromContext(ctx).V(4).Info("The power fence is waiting", "node", wait.Node, "reason", wait.Reason, "detail", wait.Message, "lastError", wait.LastError)
	}
}

// runStep reads the node from the API server, decides again, and takes that step.
func (c *Controller) runStep(ctx context.Context, name string, p *progress) error {
	node, err := nodestate.ReadNode(ctx, c.cfg.Client, name)
	if err != nil {
		return err
	}

	switch decide(c.observe(node, p)) {
	case stepOff:
		return c.switchOff(ctx, node, p)
	case stepVerify:
		return c.verifyReadOff(ctx, node, p)
	case stepRead:
		return c.readPower(ctx, node, p)
	case stepOn:
		return c.switchOn(ctx, node.Node, p)
	case stepDelete:
		return c.deleteEvicted(ctx, node.Node, p)
	case stepFinish:
		return c.deleteByForce(ctx, c.listTerminating(node.Node, p), logDeletion)
	case stepRestart:
		return c.retryStart(ctx, node.Node, p)
	case stepUntaint:
		_, err := c.untaint(ctx, node.Node)
		return err
	case stepAbandon:
		return c.abandonFence(ctx, node.Node)
	case stepEnd:
		return c.endFence(ctx, node.Node)
	case stepStop:
		return c.stopFencing(ctx, node.Node)
	default:
		return nil
	}
}

// observe collects the input of decide, and notes in p what only time can show.
func (c *Controller) observe(node nodestate.NodeWithLease, p *progress) view {
	now := c.cfg.Clock.Now()
	rec := recordOf(node.Node)
	state := c.stateOf(node.Node)
	tainted := slices.Contains(nodestate.FencedBoots(node.Node), state.BootID)
	recordOfOtherBoot := rec.Phase != "" && rec.BootID != state.BootID
	fencedBefore := nodestate.HasFenceTaint(node.Node) || recordOfOtherBoot

	// This process has sent no "off", so the record is an earlier leader's, whose "off" may still be on its way. If we
	// switched the machine on and ended the fence before that arrives, the machine would stay off.
	if rec.Phase != "" && p.uncertainUntil.IsZero() {
		p.uncertainUntil = now.Add(c.file.Load().LongestTimeout(node.Node))
	}

	if tainted && p.offSince.IsZero() {
		p.offSince = now
	}
	if findTaintAfterOff(node.Node) == nil || p.taintedSince.IsZero() {
		p.taintedSince = now
		p.deletionTried = false
	}
	if rec.Phase != nodestate.PowerOn || p.startCheckedAt.IsZero() {
		p.startCheckedAt = now
	}

	readsOff := c.isReadOff(node.Name)
	v := view{
		phase:         rec.Phase,
		wanted:        c.isWanted(node, readsOff),
		readsOff:      readsOff,
		inMaintenance: c.isInMaintenance(node.Node),
		early:         now.Before(c.dueAt(node.Node)),
		responds:      state.Alive(),
		rebooted:      !tainted && fencedBefore,
		uncertain:     now.Before(p.uncertainUntil),
		abandoned:     min(now.Sub(p.uncertainUntil), now.Sub(p.offSince)) >= abandonAfter,
		emptying:      c.isEmptying(node.Node, p),
		destroyed:     c.isDestroyed(c.trust(), node.Node),
		keptOff:       c.whyKeptOff(node.Node),
	}
	v.taintRemoved = isTaintRemovedWhileReady(node)
	v.awaitsStart = awaitsStart(node.Node)
	v.evictionOverdue = c.isEvictionOverdue(node.Node, p)
	v.hasTerminating = len(c.listTerminating(node.Node, p)) > 0
	v.startCheckDue = now.Sub(p.startCheckedAt) >= startCheckInterval

	// The rest finds out whether the boot that was switched off still runs.
	renewedSince := state.Heartbeat == nodestate.LeaseRenewed && !node.RenewTime.Equal(rec.RenewTime.Time)
	v.renewing = rec.WasOff() && !v.rebooted && renewedSince
	keepsRenewing := p.keepsRenewing(v.renewing, node.RenewTime, now)

	// A new boot writes its status together with its boot ID.
	reported := hasReportedSince(node.Node, rec.LastReport)
	if rec.Time.IsZero() { // a user has removed the record
		reported = state.Alive()
	}

	// A boot that was switched off cannot write the Node's status. If it does, the device has switched another machine or
	// has only suspended this one, and the taint may have let a second writer start.
	reportsAfterOff := tainted && reported
	// A node that responded during its "off" has no taint, and is caught here. Renewals alone may be those of a new boot
	// whose registration is slow, so this needs a report too. It needs offSince because a kubelet can forge the record.
	survivedUntainted := keepsRenewing && !p.offSince.IsZero() && reported
	v.survived = reportsAfterOff || survivedUntainted

	if keepsRenewing && p.offSince.IsZero() {
		// Only the annotation shows that the machine was off, and a compromised kubelet can forge that. It must not be able to
		// stop all fencing, so the machine counts as not yet switched off.
		v.phase = nodestate.PowerSwitchingOff
		v.renewing = false
	}

	return v
}

// isTaintRemovedWhileReady reports whether another controller has removed our taint from a Node that is still Ready although
// its machine is off. Harvester removes out-of-service from every Ready node, and would remove a new taint too. So the fence
// waits until the Ready condition is Unknown.
func isTaintRemovedWhileReady(node nodestate.NodeWithLease) bool {
	stillOff := node.RenewTime.Equal(recordOf(node.Node).RenewTime.Time)
	return stillOff && reportsReady(node.Node) && hold.HasLostFenceTaint(node.Node)
}

// isWantedSwitchedOff is isWanted for a machine that is about to get an "off", whatever a device has read before.
func (c *Controller) isWantedSwitchedOff(node nodestate.NodeWithLease) bool {
	const readsOff = false
	return c.isWanted(node, readsOff)
}

// isWanted reports whether a node has failed, and the Planner waits for its machine to be off.
func (c *Controller) isWanted(node nodestate.NodeWithLease, readsOff bool) bool {
	_, paused := kube.Paused(node)

	// The Lease must be overdue even if Ready is Unknown. A new leader then waits until it has watched all Leases for long
	// enough to know how many nodes fail.
	silent := c.isOverdue(node.Name) || node.RenewTime.IsZero()
	failed := nodestate.Reported(node.Node).Unknown() || c.cfg.Evidence.FailedEarly(node.Name)
	down := failed && silent

	// A paused node is left to its user. If a user or another controller has tainted the node out-of-service, Kubernetes
	// frees its volumes without us, and a person may be working on the machine.
	oursToFence := !paused && !nodestate.HasDeliberateOutOfService(node.Node)

	// A power-off ends all pods of the machine. Only the plan knows whether the node calls for one, and whether the limits
	// and the vetoes of its pods allow it.
	planned := slices.Concat(c.cfg.Planner.NodesWithOrder(plan.SwitchMachineOff), c.listReboots())
	// readsOff means that the device found the machine off before we switched it. As in maintenance, its power is then
	// only read, and the plan has that order for both kinds of node.
	if c.isInMaintenance(node.Node) || readsOff {
		planned = c.cfg.Planner.NodesWithOrder(plan.ReadMachine)
	}

	return down && oursToFence && slices.Contains(planned, node.Name)
}

// dueAt returns the earliest time at which the machine may be switched off, or zero if it need not wait. A machine that
// is booting gets the time for that. The delay that the user has set in --power-config applies too, unless the machine
// is known not to answer on the network at all.
func (c *Controller) dueAt(node *v1.Node) time.Time {
	due := c.bootEndsAt(node)
	if delay := c.file.Load().Delay; delay > 0 && !c.cfg.Evidence.Evidence().IsSilent(node.Name) {
		return move.Latest(due, nodestate.Reported(node).Since.Add(delay))
	}
	return due
}

// describeDelay explains what dueAt waits for.
func (c *Controller) describeDelay(node *v1.Node) string {
	if c.dueAt(node).Equal(c.bootEndsAt(node)) {
		return "the time that a new boot needs"
	}
	return "the delay of the power file"
}

// keepsRenewing reports whether a Lease has been renewed for longer than a new boot takes to report its ID.
func (p *progress) keepsRenewing(renewing bool, renewTime, now time.Time) bool {
	switch {
	case !renewing:
		p.renewingSince = time.Time{}
	case p.renewingSince.IsZero():
		p.renewingSince = now
		p.firstRenewal = renewTime
	}
	return renewing && now.Sub(p.renewingSince) >= nodestate.BootReportedWithin && !renewTime.Equal(p.firstRenewal)
}
