package health

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of events on a PersistentVolumeClaim. The first two match external-health-monitor.
const (
	EventAbnormal = "VolumeConditionAbnormal"
	EventNormal   = "VolumeConditionNormal"
	// EventUnknown ends an adverse state that is no longer reported, while no source
	// has reported the volume healthy either.
	EventUnknown = "VolumeConditionUnknown"
)

// EventNotMonitored on a Node: its node monitor is not working, so volumes may fail there unnoticed.
const EventNotMonitored = "NodeNotMonitored"

// EventCannotMount on a Node: it fails to mount a volume after a failover, and uses no other of that storage.
const EventCannotMount = "NodeCannotMount"

// EventSweepFailed on the CSIDriver: several sweeps in a row have failed or were incomplete.
const EventSweepFailed = "HealthSweepFailed"

// claimEvent is an event for the claims of a volume.
type claimEvent struct {
	eventType, reason, message string
}

// eventReporter decides which transitions get an event.
type eventReporter struct {
	// notReady returns a node that uses the volume and is not Ready, or "".
	notReady func(volume.Handle) string
	reported events.Dedup[volume.Key, reportedState]
}

// reportedState is what the last event about a volume has said.
type reportedState struct {
	state     volume.State
	reason    string
	confirmed bool
	waiting   Waiting
}

// restore records that the previous leader has reported a status.
func (r *eventReporter) restore(s Status, now time.Time) {
	r.reported.Due(s.Key, reportedState{state: s.State, reason: s.Reason, confirmed: true}, now)
}

// eventFor returns the event for a transition, if any. An adverse state is reported once it is
// confirmed, or once its confirmation is overdue; a stall at once. The end of a reported state is reported too.
func (r *eventReporter) eventFor(change transition, at time.Time) (claimEvent, bool) {
	s := change.to
	if !s.Abnormal() {
		return endEvent(change, at), r.reported.Forget(s.Key)
	}

	if s.Stalled && s.Waiting == "" {
		s.Confirmed = true
	}

	tooEarly := !s.Confirmed && s.Waiting == ""
	if s.Suspect() || tooEarly {
		return claimEvent{}, false
	}

	// A failure that is already reported as confirmed must not be reported again as a mere possibility.
	last, _ := r.reported.Last(s.Key)
	reportedAsConfirmed := last.confirmed && last.state == s.State
	if reportedAsConfirmed && !s.Confirmed {
		return claimEvent{}, false
	}

	if !r.reported.Due(s.Key, reportedState{state: s.State, reason: s.Reason, confirmed: s.Confirmed, waiting: s.Waiting}, at) {
		return claimEvent{}, false
	}
	return claimEvent{v1.EventTypeWarning, EventAbnormal, describeStatus(s) + advice(s, r.notReady(s.Key.Handle))}, true
}

// endEvent describes how an adverse state ended. For a stored status, only an explicit healthy reading
// is a recovery.
func endEvent(change transition, at time.Time) claimEvent {
	was := change.from
	where := fromNode(change.to.Key)
	switch {
	case was.Suspect() && !at.Before(was.SuspectUntil):
		return claimEvent{v1.EventTypeNormal, EventUnknown, fmt.Sprintf(
			"The volume is no longer suspected to be %s%s, but has not been checked there since it left. Pods may use it there again unless the node is held.",
			describeState(was.State), where)}
	case change.to.Source == "" && !was.Source.Polled():
		return claimEvent{v1.EventTypeNormal, EventUnknown, fmt.Sprintf(
			"The volume is no longer reported %s%s, but has not been confirmed healthy.",
			describeState(was.State), where)}
	}
	return claimEvent{v1.EventTypeNormal, EventNormal, "The volume is healthy again" + where + "."}
}

func fromNode(key volume.Key) string {
	if key.Everywhere() {
		return ""
	}
	return " from node " + key.Node
}

func describeStatus(s Status) string {
	state := describeState(s.State)
	if s.Stalled {
		state = "stalled"
	}
	what := fmt.Sprintf("The volume is %s%s", state, fromNode(s.Key))
	if s.Key.Everywhere() && s.State == volume.StateInaccessible {
		what += " from every node"
	}
	if s.Reason != "" {
		what += " (" + s.Reason + ")"
	}
	if s.Message != "" {
		what += ": " + text.Prefix(s.Message, maxMessageBytes/2)
	}
	return what + ". "
}

func describeState(state volume.State) string {
	switch state {
	case volume.StateDataLoss:
		return "losing data"
	case volume.StateInaccessible:
		return "inaccessible"
	default:
		return "degraded"
	}
}

// advice explains the consequences and what to do. A node that is not Ready is a likelier cause than
// the storage system.
func advice(s Status, notReady string) string {
	check := "Check the storage system."
	if notReady != "" {
		check = fmt.Sprintf("Node %s, which uses the volume, is not Ready: check the node first.", notReady)
	}
	switch {
	case s.Waiting == WaitingForLease:
		return "This is not confirmed, since the node does not renew its Lease and the report may be old. No pod is moved for it. Check the node."
	case s.Waiting == WaitingForReport:
		return "This is not confirmed, since the node monitor no longer renews its report, which may be old. No pod is moved for it. Check the pod of the driver's node plugin on this node."
	case s.Waiting == WaitingForRead:
		return "This is not confirmed, since reading it again from the API server failed. No pod is moved until that succeeds; retrying."
	case s.Stalled && !s.Key.Everywhere():
		return "Pods on this node that use it may be moved if the stall lasts or turns into an error; see their events."
	case s.State == volume.StateInaccessible && !s.Key.Everywhere():
		return "Pods on this node that use it may be moved; see their events."
	case s.State == volume.StateInaccessible:
		return "No pod is moved, since that cannot help. " + check
	case s.State == volume.StateDataLoss:
		return "No pod is moved. " + check + " Consider restoring from a backup."
	case hasKind(s.Conditions, volume.Abnormal) && s.Key.Everywhere():
		return "The driver does not report what is wrong, nor on which node. No pod is moved (see --legacy-abnormal). " + check
	case hasKind(s.Conditions, volume.Abnormal):
		return "The driver does not report what is wrong. No pod is moved (see --legacy-abnormal). " + check
	default:
		return "No pod is moved. " + check
	}
}

// nodeNotReady returns a node that is not Ready and has a pod that uses the volume, or "".
func (m *Monitor) nodeNotReady(handle volume.Handle) string {
	for _, pod := range m.podsUsing(handle) {
		if node, err := m.listers.nodes.Get(pod.Spec.NodeName); err == nil && !nodestate.Reported(node).Ready() {
			return node.Name
		}
	}
	return ""
}

// isWorthLogging is false if only the details of a status have changed.
func (t transition) isWorthLogging() bool {
	from := t.from
	to := t.to
	return from.State != to.State || from.Confirmed != to.Confirmed || from.Waiting != to.Waiting || from.Suspect() != to.Suspect()
}

// report logs a transition and records its event on the volume's claims.
func (m *Monitor) report(ctx context.Context, change transition) {
	to := change.to
	if change.isWorthLogging() {
		klog.FromContext(ctx).Info("Health of volume changed",
			"volumeHandle", to.Key.Handle, "node", to.Key.Node, "from", change.from.State, "to", to.State,
			"confirmed", to.Confirmed, "waitingFor", to.Waiting, "suspect", to.Suspect(), "source", to.Source,
			"reason", to.Reason, "message", text.Prefix(to.Message, maxMessageBytes))
	}

	if event, ok := m.eventReporter.eventFor(change, m.cfg.Clock.Now()); ok {
		m.recordOnClaims(to.Key.Handle, event)
	}
}

// maxRepeatsAtOnce leaves room in the recorder's queue for the events of a failover.
const maxRepeatsAtOnce = 50

// repeatEvents records the event of each lasting failure again, before the API server drops the last one.
func (m *Monitor) repeatEvents() {
	repeated := 0
	for _, s := range m.Statuses() {
		if repeated == maxRepeatsAtOnce {
			return
		}
		if _, wasReported := m.eventReporter.reported.Last(s.Key); !wasReported {
			continue
		}

		if event, isDue := m.eventReporter.eventFor(transition{from: s, to: s}, m.cfg.Clock.Now()); isDue {
			m.recordOnClaims(s.Key.Handle, event)
			repeated++
		}
	}
}

func (m *Monitor) recordOnClaims(handle volume.Handle, event claimEvent) {
	if m.cfg.Recorder == nil || m.hasSidecar(handle) {
		return
	}

	for _, pv := range m.volumes.of(handle) {
		if claim := m.listers.claimOf(pv); claim != nil {
			m.cfg.Recorder.Event(claim, event.eventType, event.reason, text.Prefix(event.message, maxMessageBytes))
		}
	}
}

func (m *Monitor) reportUnmountable(pv *v1.PersistentVolume, node string) {
	if m.cfg.Recorder != nil {
		m.cfg.Recorder.Event(kube.NodeReference(node), v1.EventTypeWarning, EventCannotMount, "The node cannot mount PersistentVolume "+pv.Name+
			" after a failover, and uses no other volume of that storage. Check whether the storage still blocks the node (for Ceph: ceph osd blocklist ls), and cordon the node until that is lifted.")
	}
}

// hasSidecar reports whether another ha-sidecar writes the events and annotations of a volume.
func (m *Monitor) hasSidecar(handle volume.Handle) bool {
	return m.cfg.Drivers.HasSidecar(m.cfg.Drivers.DriverOf(handle))
}
