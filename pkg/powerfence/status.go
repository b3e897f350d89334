package powerfence

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

const (
	statusInterval = time.Hour
	// statusCalls bounds the agents that run at once for their status. Most are Python programs.
	statusCalls = 4
)

// deviceState is the result of checking a node's devices, and a label of the metric.
type deviceState string

const (
	deviceOK          deviceState = "ok"
	deviceMissing     deviceState = "no-device"
	deviceRefused     deviceState = "refused"
	deviceUnreachable deviceState = "unreachable"
	deviceReadsOff    deviceState = "reads-off"
	// deviceUnchecked: the node is down, so its device may rightly read it as off.
	deviceUnchecked deviceState = "unchecked"
)

// checkDevices asks the devices of all running nodes for their status, so that a wrong one is found before it
// is needed.
func (c *Controller) checkDevices(ctx context.Context) {
	nodes, f := c.listNodes(), c.file.Load()
	sharers, unknown := f.findSharers(nodes), sets.KeySet(f.byName)
	states := make([]deviceState, len(nodes))
	var without []string
	var group errgroup.Group
	group.SetLimit(statusCalls)
	for i, node := range nodes {
		unknown.Delete(node.Name)
		switch devices, obstacle := f.devicesOf(node), f.findDeviceObstacle(node, sharers); {
		case len(devices) == 0:
			states[i], without = deviceMissing, append(without, node.Name)
		case obstacle != "":
			states[i] = deviceRefused
			c.report(ctx, node.Name, v1.EventTypeWarning, EventDeviceRefused, "The machine would not be switched off if the node failed: "+obstacle)
		default:
			group.Go(func() error { states[i] = c.checkDevicesOf(ctx, node.Name, devices); return nil })
		}
	}
	if len(unknown) > 0 {
		c.warnOfFile(ctx, EventNodeUnknown, "The power devices name nodes that do not exist; check their spelling: "+strings.Join(sets.List(unknown), ", "))
	}
	if len(without) > 0 {
		c.warnOfFile(ctx, EventDeviceMissing, "These nodes have no power device, so their pods stay if they hang: "+strings.Join(without, ", "))
	}
	_ = group.Wait() // none fails
	counts := map[deviceState]int{deviceOK: 0, deviceMissing: 0, deviceRefused: 0, deviceUnreachable: 0, deviceReadsOff: 0, deviceUnchecked: 0}
	var unreachable []string
	for i, state := range states {
		if counts[state]++; state == deviceUnreachable {
			unreachable = append(unreachable, nodes[i].Name)
		}
	}
	c.unreachable.Store(&unreachable)
	for state, n := range counts {
		c.metrics.nodes.WithLabelValues(string(state)).Set(float64(n))
	}
	klog.FromContext(ctx).Info("Checked the power devices", "nodes", counts)
}

// Unreachable returns the nodes of which a power device did not answer at the last check.
func (c *Controller) Unreachable() []string { return ptr.Deref(c.unreachable.Load(), nil) }

func (c *Controller) checkDevicesOf(ctx context.Context, name string, devices []device) deviceState {
	state := deviceOK
	for _, d := range devices {
		if !c.isRunning(name) {
			return deviceUnchecked
		}
		err := c.call(ctx, d, actionStatus)
		// The machine may have stopped just now. It has not if it renews its Lease between two such answers.
		if errors.Is(err, errReadsOff) {
			if !c.awaitRenewal(ctx, name) {
				return deviceUnchecked
			}
			err = c.call(ctx, d, actionStatus)
		}
		switch {
		case ctx.Err() != nil:
			return deviceUnchecked
		case errors.Is(err, errReadsOff):
			c.report(ctx, name, v1.EventTypeWarning, EventDeviceReadsOff, fmt.Sprintf(
				"Power device %s reads the machine as off while the node runs, so the machine is never switched off. Correct its entry in --power-config", d))
			c.annotateReadsOff(ctx, name, new(d.String()))
			return deviceReadsOff
		case err != nil:
			c.report(ctx, name, v1.EventTypeWarning, EventDeviceUnreachable, fmt.Sprintf("A power device of the node does not answer. Check its address and credentials: %v", err))
			state = deviceUnreachable
		}
	}
	if state == deviceOK {
		c.annotateReadsOff(ctx, name, nil)
	}
	return state
}

func (c *Controller) isRunning(name string) bool {
	node, err := c.nodes.Get(name)
	return err == nil && !kube.StoppedResponding(node) && !c.isOverdue(name) && !isBeingFenced(node)
}

// awaitRenewal reports whether the node renews its Lease twice before it is overdue. The first renewal may
// have been under way.
func (c *Controller) awaitRenewal(ctx context.Context, name string) bool {
	last, renewals := c.cachedRenewTime(name), 0
	for !last.IsZero() && renewals < 2 && ctx.Err() == nil && c.isRunning(name) {
		select {
		case <-ctx.Done():
		case <-c.cfg.Clock.After(tick):
		}
		if now := c.cachedRenewTime(name); !now.Equal(last) {
			last, renewals = now, renewals+1
		}
	}
	return renewals == 2
}

// annotateReadsOff keeps the finding for the next leader, which cannot check the device of a node that has
// failed. A nil device removes it.
func (c *Controller) annotateReadsOff(ctx context.Context, name string, device *string) {
	if cached, err := c.nodes.Get(name); err != nil || metav1.HasAnnotation(cached.ObjectMeta, AnnotationReadsOff) == (device != nil) {
		return
	}
	err := retry.OnError(retry.DefaultBackoff, func(err error) bool { return !apierrors.IsNotFound(err) }, func() error {
		node, err := readNode(ctx, c.cfg.Client, name)
		if err == nil {
			_, err = c.patchNode(ctx, node.Node, AnnotationReadsOff, device, node.Spec.Taints)
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(err, "Failed to record the state of a power device, retrying at the next check", "node", name)
	}
}
