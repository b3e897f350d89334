package powerfence

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// offProvesFor is how long a verified "off" may be relied on. After that the machine may have been started.
const offProvesFor = 5 * time.Second

// mayFence makes the last checks before a node's devices are called, with live reads.
func (c *Controller) mayFence(ctx context.Context, node nodestate.NodeWithLease, findObstacle func(*v1.Node) string) (bool, error) {
	// The plan and the obstacles come from the cache. If the Node has changed since, a user may just have paused or
	// cordoned it.
	if cached, _ := c.nodes.Get(node.Name); cached == nil || cached.ResourceVersion != node.ResourceVersion {
		klog.FromContext(ctx).V(4).Info("Not calling the power device yet, because the cached Node is out of date", "node", node.Name)
		return false, nil
	}

	// Another process may have stored a stop or a failed test since the last reload.
	if err := c.syncConfigMaps(ctx); err != nil {
		return false, err
	}
	if why := findObstacle(node.Node); why != "" {
		c.waits.setError(node.Name, why)
		return false, nil // the Planner reports it
	}
	// The node may have renewed its Lease since the cache last showed it.
	stillFailed, err := c.cfg.Heartbeats.ReadStillFailed(ctx, node.Name)
	if !stillFailed && err == nil {
		klog.FromContext(ctx).V(4).Info("Not calling the power device, because a live read does not confirm the failure", "node", node.Name)
	}

	// The plan applies the limit and the vetoes, and may have changed during a slow call to the device.
	readsOff := c.isReadOff(node.Name)
	return stillFailed && c.isWanted(node, readsOff), err
}

// switchOff switches a machine off, and taints its node. It tries only one method, so that each call follows a check that
// the node still counts as failed.
func (c *Controller) switchOff(ctx context.Context, node nodestate.NodeWithLease, p *progress) error {
	if allowed, err := c.mayFence(ctx, node, c.findObstacle); !allowed || err != nil {
		return err
	}

	// This process would stop before it could taint the node, or switch the machine on again.
	if node.Name == c.cfg.NodeName {
		return errOwnNode
	}

	t := c.trust()
	m, err := c.chooseMethod(ctx, t, node, p)
	if m == nil {
		return err
	}

	if wanted, err := c.readAgain(ctx, node, m, p); !wanted || err != nil {
		return err
	}

	// An autoscaler has stopped the machine. It needs no "off", and must not be started again.
	if c.wasStoppedForRemoval(node, m) {
		return c.readPower(ctx, node, p)
	}

	if !c.offs.Charge(offKey(node.Node), c.maxOffsPerHour(len(c.listNodes())), c.cfg.Clock.Now()) {
		klog.FromContext(ctx).V(4).Info("Not switching the machine off, because another has just taken the last place of this hour", "node", node.Name)
		return nil
	}
	runner.Signal(c.offCountChanged)

	if p.uncertainUntil.IsZero() {
		p.uncertainUntil = c.cfg.Clock.Now() // there is no earlier call
	}

	// No "off" is sent unless this write succeeds. It shows that the API server works, and that the Node has not
	// changed since it was read. And without the record, a new leader would not know that the machine may be off, and
	// would never switch it on.
	rec := nodestate.PowerRecord{Phase: nodestate.PowerSwitchingOff, BootID: node.Status.NodeInfo.BootID}
	if _, err := c.writeRecord(ctx, node.Node, rec, withoutPowerTaint(node.Node)); err != nil {
		return err
	}

	why := "the node does not respond and its pods cannot start elsewhere while it may write"
	if slices.Contains(c.cfg.Planner.NodesWithOrder(plan.RebootMachine), node.Name) {
		why = "the node still does not respond after its storage fence, and only a new boot ends its hold"
	}
	c.warnOnce(ctx, node.Name, EventSwitchingOff, "Switching the machine off, because "+why)

	// The witnesses are other devices of the machine, such as its BMC beside an outlet. None of them may still read it as
	// on.
	if err := c.call.SwitchOff(ctx, m, m.Witnesses(t.startable(node.Node))); err != nil {
		// A call that has failed or timed out may still take effect. If the machine were switched on before then, the late
		// "off" would leave it off.
		p.uncertainUntil = c.cfg.Clock.Now().Add(c.file.Load().LongestTimeout(node.Node))
		p.attempts++
		return fmt.Errorf("switching the machine off: %w", err)
	}

	// A machine that had read as off before this call may have been stopped on purpose, so it stays off.
	return c.taint(ctx, node, m, p, c.readings.get(sinceLastRenewal{node.Name, node.RenewTime}).isOff)
}

// chooseMethod returns the method to try next, or nil if the machine may not be switched off after all.
func (c *Controller) chooseMethod(ctx context.Context, t trust, node nodestate.NodeWithLease, p *progress) (power.Method, error) {
	methods := t.usable(node.Node)
	if len(methods) == 0 {
		return nil, nil
	}

	m := methods[p.attempts%len(methods)]
	if !m.IsBuiltIn() {
		return m, nil
	}

	// The entry may name another machine by now, which would be switched off while this node goes on writing.
	if err := c.compareAgain(ctx, t, node.Node, m); err != nil {
		p.attempts++
		return nil, err
	}

	// A hypervisor's HA may have recovered the machine while its host did not answer.
	if report, _ := c.reports.get(m[0]); report.UptimeSeconds > 0 {
		c.readings.noteStart(sinceLastRenewal{node.Name, node.RenewTime}, c.cfg.Clock.Now().Add(-time.Duration(report.UptimeSeconds)*time.Second))
	}
	if !isBeingFenced(node.Node) && c.cfg.Clock.Now().Before(c.bootEndsAt(node.Node)) {
		klog.FromContext(ctx).V(4).Info("Not switching the machine off yet, because it has just started", "node", node.Name)
		return nil, nil
	}

	// compareAgain has asked the device which machine it controls, which may have taken a minute.
	if allowed, err := c.mayFence(ctx, node, c.findObstacle); !allowed || err != nil {
		return nil, err
	}

	return m, nil
}

// taint records that a machine is off, and taints its node. It must follow at once on the device's answer.
func (c *Controller) taint(ctx context.Context, node nodestate.NodeWithLease, m power.Method, p *progress, staysOff bool) error {
	p.offSince = c.cfg.Clock.Now()
	p.taintedSince = p.offSince
	c.offs.NoteVerified(offKey(node.Node), p.offSince)
	defer runner.Signal(c.offCountChanged)

	// A user may start the machine. A late taint would then free the volumes of a node that runs.
	ctx, cancel := context.WithTimeout(ctx, offProvesFor)
	defer cancel()
	return retry.OnError(retry.DefaultRetry, apierrors.IsConflict, func() error { return c.recordOff(ctx, node, m, staysOff) })
}

// recordOff taints a node whose device reports it as off. before is the node as it was before that call. A node that
// has responded during the call is not tainted, because the device may have switched off another machine.
func (c *Controller) recordOff(ctx context.Context, before nodestate.NodeWithLease, m power.Method, staysOff bool) error {
	node, err := nodestate.ReadNode(ctx, c.cfg.Client, before.Name)
	if err != nil {
		return err
	}

	boot := node.Status.NodeInfo.BootID
	if node.UID != before.UID || boot != before.Status.NodeInfo.BootID {
		// The machine has booted since the call, perhaps after a correct "off". Recording it as off would make its running
		// look like a device that switches another machine. So the fence goes back to its first phase, for the new boot.
		_, err := c.writeRecord(ctx, node.Node, nodestate.PowerRecord{Phase: nodestate.PowerSwitchingOff, BootID: boot}, node.Spec.Taints)
		return err
	}

	silent := node.RenewTime.Equal(before.RenewTime) && !hasReportedSince(node.Node, lastReportOf(before.Node))
	taints := node.Spec.Taints

	consequence := "Its pods are moved, and then it is switched on"
	if node.Spec.Unschedulable {
		consequence = "Its volumes are freed, and it stays off while the node is cordoned"
	}
	if staysOff || !c.file.Load().PowerOn {
		consequence = "Its pods are moved, and it stays off until you start it"
	}
	if c.reportsDestroyed(m) {
		consequence = "It is destroyed, and its pods are moved"
	}

	switch {
	case !silent:
		// The device may have switched another machine. The taint makes Kubernetes detach the volumes without waiting for an
		// unmount, so it would give those of a running node a second writer.
		consequence = "The node responded during that call, so no pod is moved"
	case !nodestate.HasDeliberateOutOfService(node.Node):
		taints = nodestate.WithFenceTaint(node.Node, boot, c.cfg.Clock.Now())
	}

	rec := nodestate.PowerRecord{Phase: nodestate.PowerOff, BootID: boot, RenewTime: metav1.NewMicroTime(node.RenewTime), LastReport: lastReportOf(before.Node), StaysOff: staysOff}
	if _, err := c.writeRecord(ctx, node.Node, rec, taints); err != nil {
		return err
	}

	c.report(ctx, node.Name, v1.EventTypeWarning, EventSwitchedOff, fmt.Sprintf("The machine is off, as %s has verified. %s", m, consequence))
	return nil
}
