package powerfence

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

const (
	// bootsWithin is how long a machine must read on, while its node fails, before it counts as hung.
	bootsWithin = nodestate.BootTime
	// rebootCheckInterval is how often the power of a node is read that waits for a reboot.
	rebootCheckInterval = time.Minute
)

// readings has what the devices of failed nodes have shown. No entry outlasts a renewal of the node's Lease.
type readings struct {
	mu     sync.Mutex
	byNode map[string]reading
}

type reading struct {
	// renewTime is that of the silence to which the reading belongs.
	renewTime time.Time
	// isOff is true if the last answer was off.
	isOff bool
	// wasOff is true if any answer was off. A machine that is on has then started since.
	wasOff bool
	// onSince is the first of the answers in a row that were on, or zero.
	onSince time.Time
	// startedAt is when the machine has started, or zero. That is the first answer that was on after one that was off, or
	// what the platform's uptime shows.
	startedAt time.Time
}

func (r *readings) get(s sinceLastRenewal) reading {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := r.byNode[s.node]; last.renewTime.Equal(s.renewTime) {
		return last
	}
	return reading{renewTime: s.renewTime}
}

// note records an answer of a device. result is that of verifyOff.
func (r *readings) note(s sinceLastRenewal, result error, now time.Time) {
	next := r.get(s)
	next.isOff = result == nil
	next.wasOff = next.wasOff || result == nil

	if !errors.Is(result, power.ErrReadsOn) {
		next.onSince = time.Time{}
	} else if next.onSince.IsZero() {
		next.onSince = now
	}

	if next.isOff {
		next.startedAt = time.Time{}
	} else if next.wasOff {
		next.startedAt = cmp.Or(next.startedAt, next.onSince)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.byNode[s.node] = next
}

// noteStart takes the time at which the machine has started, by its platform, by this fence or after a blackout. Only
// the first start since the node fell silent counts, so that a machine which keeps restarting is switched off in the end.
func (r *readings) noteStart(s sinceLastRenewal, at time.Time) {
	next := r.get(s)
	if !at.After(s.renewTime) || !next.startedAt.IsZero() {
		return
	}

	next.startedAt = at
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byNode[s.node] = next
}

func (r *readings) forget(ended func(sinceLastRenewal) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byNode, func(node string, last reading) bool { return ended(sinceLastRenewal{node, last.renewTime}) })
}

// periodOf returns the period that began with the last renewal of a node's Lease.
func (c *Controller) periodOf(node string) sinceLastRenewal {
	return sinceLastRenewal{node, c.leases.RenewTime(node)}
}

// bootEndsAt is when a machine that has started since its node fell silent should have booted, or zero.
func (c *Controller) bootEndsAt(node *v1.Node) time.Time {
	if r := c.readings.get(c.periodOf(node.Name)); !r.startedAt.IsZero() {
		return r.startedAt.Add(bootsWithin)
	}
	return time.Time{}
}

// readBeforeReboots reads the power of the nodes that the Planner would have rebooted. No "off" must be sent to a machine
// without power, because it could wait for the next boot and hit that.
func (c *Controller) readBeforeReboots(ctx context.Context) {
	c.readings.forget(func(s sinceLastRenewal) bool { return !s.renewTime.Equal(c.leases.RenewTime(s.node)) })

	t := c.trust()
	if !t.file.PowerOn {
		return
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	for _, name := range c.cfg.Planner.NodesWithOrder(plan.RebootMachine) {
		node := c.getUnfenced(name)
		s := c.periodOf(name)
		if node == nil {
			continue
		}
		if proven := t.methodsWith(node, powerproof.Passed); len(proven) > 0 {
			read := func() {
				result := c.call.VerifyOff(ctx, proven[0], nil)
				c.readings.note(s, result, c.cfg.Clock.Now())
			}
			wg.Go(func() { c.withinQuota(node, "read before reboot", read) })
		}
	}
}

// readAgain reports whether a machine is still to be switched off. It reads the power first where that matters, since the
// last reading may be a minute old.
func (c *Controller) readAgain(ctx context.Context, node nodestate.NodeWithLease, m power.Method, p *progress) (bool, error) {
	if isBeingFenced(node.Node) {
		return true, nil
	}

	blackoutEndedAt, err := c.readEndOfBlackout(ctx, node)
	if err != nil {
		return false, err
	}

	// Under a quota, the last reading may have missed a shutdown, after which the machine must stay off.
	s := sinceLastRenewal{node.Name, node.RenewTime}
	restsOnReading := slices.Contains(c.cfg.Planner.NodesWithOrder(plan.RebootMachine), node.Name) || c.readings.get(s).isOff || m[0].HasQuota()

	switch {
	case !blackoutEndedAt.IsZero():
		if err := c.readAfterBlackout(ctx, s, m, blackoutEndedAt); err != nil {
			p.attempts++
			return false, err
		}
	case restsOnReading:
		result := c.call.VerifyOff(ctx, m, nil)
		c.readings.note(s, result, c.cfg.Clock.Now())
	default:
		return true, nil
	}

	if !c.isWantedSwitchedOff(node) || c.cfg.Clock.Now().Before(c.bootEndsAt(node.Node)) {
		return false, nil
	}
	return c.mayFence(ctx, node, c.findObstacle) // the agent may have taken a minute
}

// listReboots returns the first node whose machine has run for long enough without the node coming back, if there is one.
// The others wait until the Planner has counted its power-off.
func (c *Controller) listReboots() []string {
	due := slices.DeleteFunc(c.cfg.Planner.NodesWithOrder(plan.RebootMachine), func(name string) bool {
		node, err := c.nodes.Get(name)
		onSince := c.readings.get(c.periodOf(name)).onSince
		if err != nil || onSince.IsZero() || c.cfg.Clock.Since(onSince) < bootsWithin {
			return true
		}
		t := c.trust()
		return !t.file.PowerOn || len(t.methodsWith(node, powerproof.Passed)) == 0
	})
	return due[:min(1, len(due))]
}
