package powerfence

import (
	"context"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// identifyAndCall has a built-in agent name its machine before the call of a check.
func (c *Controller) identifyAndCall(ctx context.Context, d power.Device, a power.Action) error {
	if d.IsBuiltIn() {
		if err := c.callAsLeader(ctx, d, power.ActionIdentify); err != nil {
			return err
		}
	}
	return c.callAsLeader(ctx, d, a)
}

// compareAgain asks a built-in agent for its machine, and fails if the method may no longer be used. An address or a VM's
// number may have gone to another machine since the last check.
func (c *Controller) compareAgain(ctx context.Context, t trust, node *v1.Node, m power.Method) error {
	if !m.IsBuiltIn() {
		return nil
	}

	before := t.resultOf(node, m)
	if err := c.call(ctx, m[0], power.ActionIdentify); err != nil {
		return fmt.Errorf("asking which machine the entry names: %w", err)
	}

	now := t.resultOf(node, m)

	// Entries are often swapped or shifted together. If this one names another machine, the mark lets whyTestIsNeeded find
	// it, so that the unproven entries of other nodes are not used either.
	if now.IsVeto() {
		c.findings.noteVeto(node.Name)
	}

	stillUnproven := before.Outcome == powerproof.Unproven && now.Outcome == powerproof.Unproven && t.testNeeded() == ""
	if now.Outcome == powerproof.Passed || stillUnproven {
		return nil
	}
	return fmt.Errorf("the node's entry in --power-config is not used: %s", now.Reason)
}

// verifyOwnOff returns nil if the node's own machine is off. It is for a machine that this process has not just switched
// off, and so first checks that the method still names it.
func (c *Controller) verifyOwnOff(ctx context.Context, t trust, node *v1.Node, m power.Method) error {
	if err := c.compareAgain(ctx, t.forReading(), node, m); err != nil {
		return err
	}
	return c.call.VerifyOff(ctx, m, m.Witnesses(t.startable(node)))
}

// listDown returns the nodes that checkDevices omits, or may reach too late, if they have a built-in agent.
func (c *Controller) listDown() (down []string) {
	for _, name := range slices.Concat(c.cfg.Evidence.Evidence().Unanswered, c.cfg.Heartbeats.Overdue(), c.findings.nodesIn(deviceUnchecked)) {
		if node, err := c.nodes.Get(name); err == nil && c.file.Load().HasBuiltIn(node) {
			down = append(down, name)
		}
	}
	return down
}

// identifyDown proves the entries of a node that failed before this process led, or before they were corrected.
func (c *Controller) identifyDown(ctx context.Context, name string) {
	node, err := c.nodes.Get(name)
	if err != nil || recordOf(node).Destroyed {
		return
	}
	c.withinQuota(node, "identify", func() {
		c.identify(ctx, node, c.trust().methodsWith(node, powerproof.Unproven, powerproof.WrongMachine, powerproof.NotPermitted))
	})
}

// identify has the built-in agents among the methods name their machines. It returns an error for each target that
// none has named: two entries may reach one target with different credentials.
func (c *Controller) identify(ctx context.Context, node *v1.Node, methods []power.Method) map[string]error {
	devices := slices.DeleteFunc(slices.Concat(methods...), func(d power.Device) bool { return !d.IsBuiltIn() })
	named := sets.New[string]()
	unanswered := map[string]error{}

	for i, err := range c.call.Each(ctx, devices, power.ActionIdentify) {
		if err == nil {
			named.Insert(devices[i].Target())
			continue
		}
		unanswered[devices[i].Target()] = err
		if ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to ask a power device for its machine, retrying", "node", node.Name)
		}
	}

	maps.DeleteFunc(unanswered, func(target string, _ error) bool { return named.Has(target) })
	return unanswered
}
