package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// This file finds the machines that are off already, which need neither a wait nor a limit (ADR 49). A reader is a
// method whose answer "off" is believed without a call of "off" before it.

const (
	// rereadMin and rereadMax bound the pause between two reads of a machine whose port does not answer.
	rereadMin, rereadMax = 2 * time.Second, time.Minute
	// offReads bounds the machines that are read at once.
	offReads = 8
	// readOnInterval is how soon a failed write of AnnotationReadOn is retried.
	readOnInterval = 5 * time.Minute
)

// sinceLastRenewal identifies the period since the last renewal of a node's Lease. What a device has shown counts only within it.
type sinceLastRenewal struct {
	node      string
	renewTime time.Time
}

// watch is a series of reads. A new one begins at once, whatever the pause has grown to, if the node returns and fails
// again, or once its devices have been checked.
type watch struct {
	sinceLastRenewal
	isChecked bool
}

func (c *Controller) watchOf(node string) watch {
	w := watch{sinceLastRenewal: c.periodOf(node), isChecked: c.hasCheckedDevicesOf(node)}
	w.renewTime = w.renewTime.UTC() // so that == compares the instants
	return w
}

// listWatches returns the current watch of each node whose port does not answer.
func (c *Controller) listWatches() (watches []watch) {
	for _, name := range c.cfg.Evidence.Evidence().Unanswered {
		watches = append(watches, c.watchOf(name))
	}
	return watches
}

// readUnanswered reads the power of a node, unless its watch has ended since it was listed.
func (c *Controller) readUnanswered(ctx context.Context, w watch) {
	node := c.getUnfenced(w.node)
	lasts := c.watchOf(w.node) == w && slices.Contains(c.cfg.Evidence.Evidence().Unanswered, w.node)
	if node == nil || !lasts {
		return
	}

	c.withinQuota(node, "watch since "+w.renewTime.String(), func() {
		c.read(ctx, node, w.sinceLastRenewal)
		if w.isChecked {
			c.cfg.Evidence.NoteDeviceChecked(w.node, w.renewTime)
		}
	})
}

// read asks the node's devices whether its machine is off. If a reader says so, the node counts as failed, and
// verifyReadOff asks again before the taint. The answer of any other device only keeps the machine from being started,
// or from being switched off while it boots.
func (c *Controller) read(ctx context.Context, node *v1.Node, s sinceLastRenewal) {
	t := c.trust()
	readers := c.readers(t, node)
	result := errUnread
	methods := readers

	if len(readers) == 0 {
		methods = slices.DeleteFunc(t.usable(node), func(m power.Method) bool { return !c.findings.readOn(node, m) })
	}

	for _, m := range methods {
		err := c.call.VerifyOff(ctx, m, nil)
		if err == nil && len(readers) > 0 {
			err = c.compareAgain(ctx, t.forReading(), node, m)
		}
		result = errors.Join(result, err)
		if err == nil {
			result = nil
			break
		}
	}

	// A machine that this fence has switched off meanwhile stays under the limit that allowed that.
	if c.getUnfenced(s.node) != nil {
		c.readings.note(s, result, c.cfg.Clock.Now())
		c.cfg.Evidence.NoteReadsOff(s.node, s.renewTime, result == nil && len(readers) > 0)
	}
}

var errUnread = errors.New("no device reads the machine as off")

// getUnfenced returns a Node that has neither a record nor the taint out-of-service, or nil.
func (c *Controller) getUnfenced(name string) *v1.Node {
	node, err := c.nodes.Get(name)
	if err != nil || isBeingFenced(node) || nodestate.HasDeliberateOutOfService(node) {
		return nil
	}
	return node
}

// verifyReadOff taints a node whose machine still reads off. It sends no "off", which might hit a new boot.
func (c *Controller) verifyReadOff(ctx context.Context, node nodestate.NodeWithLease, p *progress) error {
	if allowed, err := c.mayFence(ctx, node, c.findReadObstacle); !allowed || err != nil {
		return err
	}

	t := c.trust()
	methods := c.readers(t, node.Node)
	if len(methods) == 0 {
		return nil // the next read withdraws the evidence
	}

	m := methods[p.attempts%len(methods)]
	if err := c.verifyOwnOff(ctx, t, node.Node, m); err != nil {
		p.attempts++
		c.readings.note(sinceLastRenewal{node.Name, node.RenewTime}, err, c.cfg.Clock.Now())
		c.cfg.Evidence.NoteReadsOff(node.Name, node.RenewTime, false) // so that it can be switched off instead
		return fmt.Errorf("verifying that the machine is off: %w", err)
	}

	if p.uncertainUntil.IsZero() {
		p.uncertainUntil = c.cfg.Clock.Now() // no call is under way
	}
	return c.taint(ctx, node, m, p, isStoppedByOthers(node.Node))
}

// readers returns the node's readers: the methods that are proven, and have read this boot as on. Some agents answer an
// error with the exit code for off, so a method that has never read on could free the volumes of a running node.
func (c *Controller) readers(t trust, node *v1.Node) []power.Method {
	if c.stopped.Load() || c.findSuspectDevice(node, t.file) != "" {
		return nil
	}

	return slices.DeleteFunc(t.forReading().methodsWith(node, powerproof.Passed), func(m power.Method) bool {
		return !c.findings.readOn(node, m) && !powerproof.HasStoredReadOn(node, m)
	})
}

// storeReadOn records the readers of each node on its Node. The next leader needs them if this one loses power together
// with the nodes.
func (c *Controller) storeReadOn(ctx context.Context) {
	t := c.trust()
	for _, node := range c.listNodes() {
		var keys []string
		for _, m := range c.readers(t, node) {
			keys = append(keys, powerproof.ReadOnKey(node, m))
		}
		if value := strings.Join(keys, " "); value != "" && value != node.Annotations[powerproof.AnnotationReadOn] {
			c.annotate(ctx, node.Name, powerproof.AnnotationReadOn, &value)
		}
	}
}

// CanRead returns a function that reports whether it would be noticed that a node's machine has stopped. An outlet
// does not show that.
func (c *Controller) CanRead() func(node string) bool {
	t := c.trust()
	return func(name string) bool {
		node, err := c.nodes.Get(name)
		return err == nil && slices.ContainsFunc(c.readers(t, node), func(m power.Method) bool { return !m.IsOutlets() && c.findings.readOn(node, m) })
	}
}

// isStoppedByOthers reports whether a machine that is off had no "off" from this fence. A UPS or an operator may have
// stopped it, so it is not started.
func isStoppedByOthers(node *v1.Node) bool { return !hold.WasSwitchedOff(node) }

// awaitsStart reports whether a machine was found off, and no user has set its node aside.
func awaitsStart(node *v1.Node) bool {
	_, paused := kube.Paused(node)
	return recordOf(node).StaysOff && !paused && !node.Spec.Unschedulable
}
