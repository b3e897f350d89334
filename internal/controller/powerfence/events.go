package powerfence

import (
	"context"
	"errors"
	"fmt"
	"math/bits"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Reasons of events on a Node.
const (
	// EventDelayed: the node has failed, and has the delay of the file to come back. Or its taint was removed.
	EventDelayed = "PowerOffDelayed"
	// EventSwitchingOff: the node has failed, and its device is called.
	EventSwitchingOff = "PowerSwitchingOff"
	// EventSwitchedOff: the machine is verified to be off.
	EventSwitchedOff = "PowerSwitchedOff"
	// EventStaysOff: the machine is not switched on until the operator acts.
	EventStaysOff = "PowerStaysOff"
	// EventDestroyed: the platform reports that the machine can never run again.
	EventDestroyed = "PowerMachineDestroyed"
	// EventSwitchedOn: the machine is starting.
	EventSwitchedOn = "PowerSwitchedOn"
	// EventPodDeleted: a pod that Kubernetes has left on the machine is deleted.
	EventPodDeleted = "PowerPodDeleted"
	// EventNotBack: the node has not reported a new boot in time.
	EventNotBack = "PowerMachineNotBack"
	// EventEnded: the record and the taint are removed.
	EventEnded = "PowerFenceEnded"
	// EventCallFailed: an agent or a request has failed, and is retried.
	EventCallFailed = "PowerCallFailed"
	// EventStopped: the node has outlived being switched off, so all power fencing is stopped.
	EventStopped = "PowerFencingStopped"
	// EventDeviceUnreachable: a device of the running node does not answer.
	EventDeviceUnreachable = "PowerDeviceUnreachable"
	// EventDeviceReadsOff: a device reads the running node as off.
	EventDeviceReadsOff = "PowerDeviceReadsOff"
	// EventDeviceRefused: the node has a device that would not be used.
	EventDeviceRefused = "PowerDeviceRefused"
	// EventTestInterrupted: the leader has ended a power test whose process had not.
	EventTestInterrupted = "PowerTestInterrupted"
)

// Reasons of events on Config.Subject.
const (
	// EventConfigInvalid: a change of the file is refused.
	EventConfigInvalid = "PowerConfigInvalid"
	// EventDeviceMissing: no entry of the file matches a node.
	EventDeviceMissing = "PowerDeviceMissing"
	// EventNodeUnknown: the file names a node that does not exist.
	EventNodeUnknown = "PowerNodeUnknown"
	// EventTestUnfinished: the machine of an interrupted power test cannot be switched on.
	EventTestUnfinished = "PowerTestUnfinished"
)

const maxMessage = 1000

// eventKey identifies an event that would otherwise repeat. node is empty for Config.Subject.
type eventKey struct{ node, reason string }

// report logs what has happened to a node, and records it as an event.
func (c *Controller) report(ctx context.Context, node, eventType, reason, message string) {
	klog.FromContext(ctx).Info(message, "node", node, "reason", reason)
	c.cfg.Recorder.Event(kube.NodeReference(node), eventType, reason, text.Truncate(message, maxMessage))
}

// reportDeletion names the pod only in the log, because the events of a Node are stored in the namespace default.
func (c *Controller) reportDeletion(ctx context.Context, pod *v1.Pod) {
	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("pod", klog.KObj(pod)))
	c.report(ctx, pod.Spec.NodeName, v1.EventTypeWarning, EventPodDeleted, "Deleted a pod that Kubernetes has not removed from the machine that is off")
}

// logDeletion records no event, because Kubernetes has one for the pod's eviction already.
func logDeletion(ctx context.Context, pod *v1.Pod) {
	klog.FromContext(ctx).Info("Deleted a terminating pod of a machine that is off", "node", pod.Spec.NodeName, "pod", klog.KObj(pod))
}

// warnOnce reports a state that lasts, without repeating the event at each tick.
func (c *Controller) warnOnce(ctx context.Context, node, reason, message string) {
	if c.reported.Due(eventKey{node, reason}, message, c.cfg.Clock.Now()) {
		c.report(ctx, node, v1.EventTypeWarning, reason, message)
	}
}

func (c *Controller) warnOfFile(ctx context.Context, reason, message string) {
	if c.reported.Due(eventKey{reason: reason}, message, c.cfg.Clock.Now()) {
		klog.FromContext(ctx).Error(nil, message, "reason", reason)
		c.cfg.Recorder.Event(c.cfg.Subject, v1.EventTypeWarning, reason, text.Truncate(message, maxMessage))
	}
}

// reportOverdue records an event for a machine that is not back by the deadline of its wait.
func (c *Controller) reportOverdue(ctx context.Context, wait status.Wait) {
	if c.cfg.Clock.Now().Before(wait.Deadline) {
		return
	}
	switch move.Reason(wait.Reason) {
	case move.MachineEmptying:
		c.warnOnce(ctx, wait.Node, EventStaysOff, "The machine stays off while pods are still bound to the node, and kubectl ha-sidecar status names them; "+wait.Remedy)
	case move.MachineNotStarted, move.MachineBooting, move.MachineUnidentified:
		c.warnOnce(ctx, wait.Node, EventNotBack, fmt.Sprintf("The node is not back: %s; %s", wait.Message, wait.Remedy))
	}
}

// reportFailure records an event at attempts 1, 2, 4, 8 and so on.
func (c *Controller) reportFailure(node string, attempt int, err error) {
	if bits.OnesCount(uint(attempt)) != 1 {
		return
	}

	// Kubernetes stores a Node's events in the namespace default, whose users must not learn of other pods.
	cause := err.Error()
	if errors.Is(err, errPodDeletion) {
		cause = "the error names a pod, so only the log and kubectl ha-sidecar status show it"
	}
	message := fmt.Sprintf("A step of the power fence failed (attempt %d), retrying: %s", attempt, cause)
	c.cfg.Recorder.Event(kube.NodeReference(node), v1.EventTypeWarning, EventCallFailed, text.Truncate(message, maxMessage))
}
