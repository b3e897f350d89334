package powerfence

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	statusInterval = time.Hour
	// Backoff of checking a device that has not answered.
	recheckMin, recheckMax = 10 * time.Second, 5 * time.Minute
	// newBootInterval is how often the nodes are searched for a boot whose devices have not been checked.
	newBootInterval = 5 * time.Second
	// statusCalls bounds the nodes whose devices are checked at once. Most agents are Python programs.
	statusCalls = 4
	// failuresPerEvent repeats the event about a silent device about hourly.
	failuresPerEvent = 16
)

// deviceState is the result of checking a node's devices, and a label of the metric.
type deviceState string

const (
	deviceOK      deviceState = "ok"
	deviceMissing deviceState = "no-device"
	deviceRefused deviceState = "refused"
	// deviceReadOnly means that the agent may not switch the machine, and no pod with a claim runs there.
	deviceReadOnly    deviceState = "read-only"
	deviceUnreachable deviceState = "unreachable"
	deviceReadsOff    deviceState = "reads-off"
	// deviceUnchecked means that the node is down, so its device may rightly read it as off.
	deviceUnchecked deviceState = "unchecked"
)

// checkDevices asks the devices of the running nodes for their status, so that a wrong one is found before it
// is needed.
func (c *Controller) checkDevices(ctx context.Context) {
	nodes := c.listNodes()
	f := c.file.Load()

	names := sets.New[string]()
	var without []string
	for _, node := range nodes {
		names.Insert(node.Name)
		if len(f.DevicesOf(node)) == 0 {
			without = append(without, node.Name)
		}
	}

	if unknown := sets.KeySet(f.ByName).Difference(names); len(unknown) > 0 {
		c.warnOfFile(ctx, EventNodeUnknown, "The power devices name nodes that do not exist; check their spelling: "+strings.Join(sets.List(unknown), ", "))
	}
	if len(without) > 0 {
		c.warnOfFile(ctx, EventDeviceMissing, "These nodes have no power device, so their pods stay if they hang: "+strings.Join(without, ", "))
	}

	c.findings.retain(names)
	c.reports.retain(f, nodes)
	counts := c.checkNodes(ctx, c.limitRoutineChecks(f, nodes))
	klog.FromContext(ctx).Info("Checked the power devices", "nodes", counts)
	c.checkedOnce.Store(true)
}

// hasCheckedDevicesOf reports whether this process knows which devices of a node it may believe. A new leader has yet
// to read the results of the tests, and to hear from the built-in agents.
func (c *Controller) hasCheckedDevicesOf(name string) bool {
	node, err := c.nodes.Get(name)
	if err != nil || c.results.Load() == nil {
		return false
	}

	// An unproven device is used only while no entry of another node is known to be wrong.
	f := c.file.Load()
	if !f.RequireProof && !c.checkedOnce.Load() {
		return false
	}

	return !slices.ContainsFunc(f.DevicesOf(node), func(d power.Device) bool {
		_, known := c.reports.get(d)
		return d.IsBuiltIn() && !known
	})
}

// newBootChecker returns a function that checks the nodes which have appeared, booted or returned since its last call.
// A Node may register again from a new machine, while its entry names the old one.
func (c *Controller) newBootChecker() func(context.Context) {
	running := func() map[string]*v1.Node {
		byBoot := map[string]*v1.Node{}
		for _, node := range c.listNodes() {
			if c.isRunning(node.Name) {
				byBoot[node.Name+powerproof.BootOf(node)] = node
			}
		}
		return byBoot
	}

	known := running() // checkDevices begins with these
	return func(ctx context.Context) {
		var due []*v1.Node
		current := running()
		for boot, node := range current {
			last := c.findings.get(node.Name)
			checked := last.boot == powerproof.BootOf(node) && last.state != deviceUnchecked
			if known[boot] == nil && !checked {
				due = append(due, node)
			}
		}

		known = current

		if len(due) > 0 {
			c.checkNodes(ctx, due)
		}
	}
}

// recheckDevices repeats the checks in which a device did not answer, or its agent's report ruled it out. One lost
// answer or a missing right would otherwise count for an hour.
func (c *Controller) recheckDevices(ctx context.Context) {
	var due []*v1.Node
	names := c.findings.nodesIn(deviceUnreachable, deviceUnchecked, deviceRefused, deviceReadOnly)
	// The oldest check comes first, because a platform's quota may admit only one.
	slices.SortStableFunc(names, func(a, b string) int { return c.findings.get(a).at.Compare(c.findings.get(b).at) })

	for _, name := range names {
		last := c.findings.get(name)
		if last.state == deviceRefused && !last.isVetoed() {
			continue
		}
		if node, err := c.nodes.Get(name); err == nil && last.state == deviceReadOnly && c.needsNoRight(c.trust())(node) {
			continue
		}

		waited := c.cfg.Clock.Since(last.at) >= backoff.Exponential(recheckMin, recheckMax, max(1, last.failures))
		if node, err := c.nodes.Get(name); err == nil && waited && c.isRunning(name) && c.admitRecheck(node) {
			due = append(due, node)
		}
	}

	if len(due) > 0 {
		c.checkNodes(ctx, due)
	}
}

// answering returns the usable methods that have read the node's boot as on.
func (c *Controller) answering(t trust, node *v1.Node) []power.Method {
	return slices.DeleteFunc(t.usable(node), func(m power.Method) bool { return !c.findings.readOn(node, m) })
}

// checkNodes checks some nodes, and returns how many of all nodes are in each state.
func (c *Controller) checkNodes(ctx context.Context, nodes []*v1.Node) map[deviceState]int {
	t := c.trust()
	f := t.file
	sharers := f.FindSharers(c.listNodes())

	var group errgroup.Group
	group.SetLimit(statusCalls)
	for _, node := range nodes {
		group.Go(func() error {
			found := finding{boot: powerproof.BootOf(node)}
			devices := f.DevicesOf(node)
			obstacle := f.FindObstacle(node, sharers)
			switch {
			case len(devices) == 0:
				found.state = deviceMissing
			case obstacle != "":
				found.state = deviceRefused
				c.report(ctx, node.Name, v1.EventTypeWarning, EventDeviceRefused, "The machine would not be switched off if the node failed: "+obstacle)
			default:
				found.state, found.readOn = c.checkDevicesOf(ctx, node.Name, devices)
			}

			if found.state == deviceOK && c.needsNoRight(t)(node) {
				found.state = deviceReadOnly
			}

			if veto := t.findVeto(node); veto != "" && found.state == deviceOK {
				found.state = deviceRefused
				if last := c.findings.get(node.Name); !last.isVetoed() || last.failures%failuresPerEvent == 0 {
					c.report(ctx, node.Name, v1.EventTypeWarning, EventDeviceRefused, "An entry of the node in --power-config is not used, because "+veto)
				}
			}

			found.at = c.cfg.Clock.Now()
			c.findings.set(node.Name, found)
			return nil
		})
	}

	_ = group.Wait() // none fails
	runner.Signal(c.readersChanged)

	counts := map[deviceState]int{}
	for _, state := range []deviceState{deviceOK, deviceMissing, deviceRefused, deviceReadOnly, deviceUnreachable, deviceReadsOff, deviceUnchecked} {
		counts[state] = len(c.findings.nodesIn(state))
		c.metrics.nodes.WithLabelValues(string(state)).Set(float64(counts[state]))
	}
	return counts
}

// Unreachable returns the nodes of which a power device did not answer at the last check.
func (c *Controller) Unreachable() []string { return c.findings.nodesIn(deviceUnreachable) }

// checkDevicesOf asks the devices of a running node for their status. It returns the node's state, and the devices that
// read its machine as on.
func (c *Controller) checkDevicesOf(ctx context.Context, name string, devices []power.Device) (state deviceState, readOn []power.Device) {
	if !c.isRunning(name) {
		return deviceUnchecked, nil
	}

	answers := power.AgentFunc(c.identifyAndCall).Each(ctx, devices, power.ActionStatus)

	// A device that reads off may be another machine's, or the machine may have stopped just now. It has not stopped if
	// the node renews its Lease between two such answers.
	if slices.ContainsFunc(answers, power.IsReadsOff) {
		if !c.awaitRenewal(ctx, name) {
			return deviceUnchecked, nil
		}
		answers = c.call.Each(ctx, devices, power.ActionStatus)
	}

	state = deviceOK
	for i, d := range devices {
		switch err := answers[i]; {
		case ctx.Err() != nil:
			return deviceUnchecked, nil
		case power.IsReadsOff(err):
			c.report(ctx, name, v1.EventTypeWarning, EventDeviceReadsOff, fmt.Sprintf(
				"Power device %s reads the machine as off while the node runs, so the machine is never switched off. Correct its entry in --power-config", d))

			// A fence through this device would find "off" at once, and move the pods of a node that still writes.
			c.annotateReadsOff(ctx, name, new(d.String()))
			return deviceReadsOff, nil
		case err != nil:
			if c.findings.get(name).failures%failuresPerEvent == 0 {
				c.report(ctx, name, v1.EventTypeWarning, EventDeviceUnreachable, fmt.Sprintf("A power device of the node does not answer. Check its address and credentials: %v", err))
			}
			state = deviceUnreachable
		default:
			readOn = append(readOn, d)
		}
	}

	if state == deviceOK {
		c.annotateReadsOff(ctx, name, nil)
	}
	return state, readOn
}

// awaitRenewal reports whether the node renews its Lease twice before it is overdue. The first renewal may
// have been under way.
func (c *Controller) awaitRenewal(ctx context.Context, name string) bool {
	last := c.leases.RenewTime(name)
	renewals := 0
	mayRenew := func() bool { return !last.IsZero() && ctx.Err() == nil && c.isRunning(name) }

	for renewals < 2 && mayRenew() {
		select {
		case <-ctx.Done():
		case <-c.cfg.Clock.After(tick):
		}
		if now := c.leases.RenewTime(name); !now.Equal(last) {
			last = now
			renewals++
		}
	}

	return renewals == 2
}

// annotateReadsOff records on the Node that a device reads it as off while it runs. The next leader needs that, because it
// cannot check the device of a node that has failed. A nil device removes the annotation.
func (c *Controller) annotateReadsOff(ctx context.Context, name string, device *string) {
	if cached, err := c.nodes.Get(name); err != nil || metav1.HasAnnotation(cached.ObjectMeta, AnnotationReadsOff) == (device != nil) {
		return
	}

	c.annotate(ctx, name, AnnotationReadsOff, device)
}

func (c *Controller) annotate(ctx context.Context, name, key string, value *string) {
	err := retry.OnError(retry.DefaultBackoff, func(err error) bool { return !apierrors.IsNotFound(err) }, func() error {
		node, err := nodestate.ReadNode(ctx, c.cfg.Client, name)
		if err == nil {
			_, err = c.patchNode(ctx, node.Node, key, value, node.Spec.Taints)
		}
		return err
	})

	if err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Failed to record the state of a power device, retrying at the next check", "node", name)
	}
}
