package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// startCheckInterval is how often a machine that was switched on is checked until it boots.
	startCheckInterval = time.Minute
	// spareAttempts is how often "on" fails before the fence goes on without a spare device.
	spareAttempts = 2
)

// whyKeptOff returns why the operator wants a machine to stay off, or "".
func (c *Controller) whyKeptOff(node *v1.Node) string {
	t := c.trust()
	isForeign := func(taint v1.Taint) bool {
		return nodestate.IsOutOfService(taint) && !nodestate.IsAzuresTaint(node, taint)
	}

	_, paused := kube.Paused(node)
	switch {
	case c.isDestroyed(t, node):
		return "the platform has destroyed it"
	case recordOf(node).StaysOff:
		return "ha-sidecar did not switch it off, and it may have been stopped on purpose. Start it yourself"
	case !t.file.PowerOn:
		return "powerOn is false. Start it when it is repaired"
	case paused:
		return "the node is paused. Remove annotation ha-sidecar.io/paused to go on"
	case node.Spec.Unschedulable:
		return "the node is cordoned, and may be under repair. Start it yourself, or uncordon the node to have it switched on"
	case slices.ContainsFunc(withoutPowerTaint(node), isForeign):
		return "a user or another controller has tainted the node out-of-service, and may rely on its being off. Remove that taint to go on"
	case len(t.startable(node)) == 0:
		return "the node has no power device any more. Start it yourself"
	}
	return ""
}

// switchOn starts the machine. A fence that never verified its "off" ends with that.
func (c *Controller) switchOn(ctx context.Context, node *v1.Node, p *progress) error {
	started, err := c.callOn(ctx, node)
	if err != nil {
		if c.isDestroyed(c.trust(), node) {
			return nil // the next step records that
		}
		if !started || p.failures < spareAttempts {
			return err
		}
		c.report(ctx, node.Name, v1.EventTypeWarning, EventCallFailed, fmt.Sprintf("A spare power device may still be off; check it yourself: %v", err))
	}
	c.report(ctx, node.Name, v1.EventTypeNormal, EventSwitchedOn, "The machine is switched on")

	// A node that has responded during its "off" has no taint, and seems to fail again while its machine boots.
	c.readings.noteStart(c.periodOf(node.Name), c.cfg.Clock.Now())

	live, err := nodestate.ReadNode(ctx, c.cfg.Client, node.Name)
	if err != nil {
		return err
	}

	// After a verified "off", the taint stays until a new boot reports. Only that shows that the old boot has ended.
	rec := recordOf(live.Node)
	if rec.Phase != nodestate.PowerOff {
		return c.endFence(ctx, live.Node)
	}

	rec.Phase = nodestate.PowerOn
	_, err = c.writeRecord(ctx, live.Node, rec, live.Spec.Taints)
	return err
}

// retryStart switches a machine on again if it reads off. A platform may accept a start, and then fail it.
func (c *Controller) retryStart(ctx context.Context, node *v1.Node, p *progress) error {
	p.startCheckedAt = c.cfg.Clock.Now()

	answers := c.call.Each(ctx, slices.Concat(c.trust().startable(node)...), power.ActionStatus)
	if !slices.ContainsFunc(answers, power.IsReadsOff) {
		if err := errors.Join(answers...); err != nil {
			c.waits.setError(node.Name, err.Error())
		}
		return nil
	}

	live, err := nodestate.ReadNode(ctx, c.cfg.Client, node.Name)
	if err != nil || c.whyKeptOff(live.Node) != "" {
		return err
	}

	c.waits.setError(node.Name, "the machine read off after it was switched on")
	c.warnOnce(ctx, node.Name, EventCallFailed, "The machine reads off after it was switched on, retrying. To keep it off, cordon the node")
	_, err = c.callOn(ctx, live.Node)
	return err
}

// abandonFence ends the fence of a node that runs. Its devices may have switched another machine off, so they
// are switched on, but only once: a device that is dead must not keep the node counted as failing.
func (c *Controller) abandonFence(ctx context.Context, node *v1.Node) error {
	if c.whyKeptOff(node) == "" {
		if _, err := c.callOn(ctx, node); err != nil && ctx.Err() == nil {
			c.report(ctx, node.Name, v1.EventTypeWarning, EventCallFailed, fmt.Sprintf("The node runs. If its device has switched another machine off, start that one yourself: %v", err))
		}
	}

	live, err := nodestate.ReadNode(ctx, c.cfg.Client, node.Name)
	if err != nil {
		return err
	}
	return c.endFence(ctx, live.Node)
}

// untaint removes the taint, and sets the record back to nodestate.PowerSwitchingOff. That phase does not say that the machine is
// off, and ends with switching it on.
func (c *Controller) untaint(ctx context.Context, node *v1.Node) (*v1.Node, error) {
	return c.writeRecord(ctx, node, nodestate.PowerRecord{Phase: nodestate.PowerSwitchingOff, BootID: recordOf(node).BootID}, withoutPowerTaint(node))
}

// callOn switches all devices on, because any of them may have been switched off. The last comes first: it
// may be the power supply of the others. started is true if a device that knows the machine's own state has succeeded.
func (c *Controller) callOn(ctx context.Context, node *v1.Node) (started bool, _ error) {
	unanswered, err := c.compareBeforeOn(ctx, node)
	if err != nil {
		return false, err
	}

	var errs []error
	devices := slices.Concat(c.trust().startable(node)...)
	for i, d := range slices.Backward(devices) {
		// The entry may name another machine by now, which its owner may have stopped on purpose.
		if err := unanswered[d.Target()]; err != nil {
			errs = append(errs, fmt.Errorf("asking which machine the entry names, before switching it on: %w", err))
			continue
		}
		// The last call may have taken a minute, in which a user may have asked for the machine to stay off.
		if i < len(devices)-1 {
			live, err := nodestate.ReadNode(ctx, c.cfg.Client, node.Name)
			if err != nil {
				return false, err
			}
			if why := c.whyKeptOff(live.Node); why != "" {
				return false, errors.New("the other devices are not switched on, because " + why)
			}
		}

		if err := c.call(ctx, d, power.ActionOn); err != nil {
			errs = append(errs, fmt.Errorf("switching the machine on: %w", err))
		} else if !d.Outlet {
			started = true
		}
	}

	return started, errors.Join(errs...)
}

// compareBeforeOn asks the node's built-in agents for their machines, because a fenced VM may have been deleted and its
// number given to another. It returns an error for each target that did not answer.
func (c *Controller) compareBeforeOn(ctx context.Context, node *v1.Node) (unanswered map[string]error, _ error) {
	t := c.trust()
	if !t.file.HasBuiltIn(node) {
		return unanswered, nil
	}

	unanswered = c.identify(ctx, node, t.startable(node))
	live, err := nodestate.ReadNode(ctx, c.cfg.Client, node.Name) // the agents may have taken a minute
	if err != nil {
		return nil, err
	}
	if why := c.whyKeptOff(live.Node); why != "" {
		return nil, errors.New("the machine is not switched on, because " + why)
	}
	return unanswered, nil
}

// endFence removes the record and the taint. It does not wait for Ready, which may need a pod that the taint
// keeps off the node.
func (c *Controller) endFence(ctx context.Context, node *v1.Node) error {
	if _, err := c.writeRecord(ctx, node, nodestate.PowerRecord{}, withoutPowerTaint(node)); err != nil {
		return err
	}

	message := "The power fence has ended without a new boot"
	if recordOf(node).BootID != node.Status.NodeInfo.BootID {
		message = "The machine has booted, and the power fence has ended"
	}
	c.report(ctx, node.Name, v1.EventTypeNormal, EventEnded, message)
	return nil
}
