package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// readInterval is how often the devices of a node in maintenance are asked while pods wait for its volumes.
const readInterval = 10 * time.Second

// isInMaintenance reports whether a node is cordoned, or has announced a shutdown and may be rebooting. The power of
// such a node is only read.
func (c *Controller) isInMaintenance(node *v1.Node) bool {
	return node.Spec.Unschedulable || c.cfg.Evidence.Evidence().IsRebooting(node.Name)
}

// wasStoppedForRemoval reports whether the machine of a node that is being removed reads off, and has read on in this
// boot. Autoscalers do not always cordon a node before they stop it.
func (c *Controller) wasStoppedForRemoval(node nodestate.NodeWithLease, m power.Method) bool {
	readsOff := c.readings.get(sinceLastRenewal{node.Name, node.RenewTime}).isOff && c.findings.readOn(node.Node, m)
	return readsOff && nodestate.IsBeingRemoved(node.Node) && !isBeingFenced(node.Node)
}

// readPower taints a node in maintenance once its machine reads off. It switches nothing, because a person may be working
// on the machine.
func (c *Controller) readPower(ctx context.Context, node nodestate.NodeWithLease, p *progress) error {
	p.retryAt = c.cfg.Clock.Now().Add(readInterval)
	if allowed, err := c.mayFence(ctx, node, c.findObstacle); !allowed || err != nil {
		return err
	}

	// Some agents answer bad parameters with the exit code for off, and here no call of "off" would show that. A device that
	// is not known to work could thus free the volumes of a running node.
	t := c.trust()
	methods := slices.DeleteFunc(t.usable(node.Node), func(m power.Method) bool {
		return t.resultOf(node.Node, m).Outcome != powerproof.Passed && !c.findings.readOn(node.Node, m)
	})
	if len(methods) == 0 {
		c.waits.setError(node.Name, "its power device has neither passed a power test nor read this boot as on")
		c.warnOnce(ctx, node.Name, EventDeviceRefused, "The volumes of the node are not freed, because its power device has neither passed a power test nor read this boot as on. "+
			"If the machine is off, taint the node node.kubernetes.io/out-of-service")
		return nil
	}

	p.attempts++
	m := methods[(p.attempts-1)%len(methods)]
	err := c.verifyOwnOff(ctx, t, node.Node, m)
	switch {
	case errors.Is(err, power.ErrReadsOn):
		c.waits.setError(node.Name, "") // a machine in maintenance may well be on
		return nil
	case err != nil:
		return fmt.Errorf("reading whether the machine is off: %w", err)
	}

	p.retryAt = time.Time{}
	return c.taint(ctx, node, m, p, isStoppedByOthers(node.Node))
}
