package health

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of the events on a PersistentVolumeClaim; the names of the first two
// are those of external-health-monitor.
const (
	EventAbnormal = "VolumeConditionAbnormal"
	EventNormal   = "VolumeConditionNormal"
	// EventUnknown ends an adverse state that is no longer reported, while no source
	// has reported the volume healthy either.
	EventUnknown = "VolumeConditionUnknown"
)

// EventNotMonitored on a Node: its node monitor is not working, so volumes may fail there unnoticed.
const EventNotMonitored = "NodeNotMonitored"

// notice is an event to be.
type notice struct {
	eventType, reason, message string
}

// announcer makes one event of each transition that people should know of. It
// remembers in memory what it last said of each key; no events are read.
type announcer struct {
	// notReady is a node that uses the volume and is not Ready, "" for none.
	notReady func(volume.Handle) string
	said     events.Dedup[volume.Key, announced]
}

type announced struct {
	state     volume.State
	reason    string
	confirmed bool
	waiting   Waiting
}

// remember notes that an earlier process told people of the key.
func (a *announcer) remember(s Status) {
	a.said.Changed(s.Key, announced{state: s.State, reason: s.Reason, confirmed: true})
}

// noticeOf decides whether a status is news, and what to say. An adverse state
// is told once it is confirmed, or once it is old enough and cannot be; the end
// of one that was told is told too.
func (a *announcer) noticeOf(change transition, at time.Time) (notice, bool) {
	s := change.to
	if !s.Abnormal() {
		return ending(change, at), a.said.Forget(s.Key)
	}
	if s.Suspect() || !s.Confirmed && s.Waiting == "" {
		return notice{}, false
	}
	if last, _ := a.said.Last(s.Key); last.confirmed && last.state == s.State && !s.Confirmed {
		return notice{}, false // Already reported as confirmed.
	}
	if !a.said.Changed(s.Key, announced{state: s.State, reason: s.Reason, confirmed: s.Confirmed, waiting: s.Waiting}) {
		return notice{}, false
	}
	return notice{v1.EventTypeWarning, EventAbnormal, sentence(s) + nextStep(s, a.notReady(s.Key.Handle))}, true
}

// ending is how an adverse state ended. A stored status that no longer reports it is
// no recovery: only a report that the volume is healthy is one.
func ending(change transition, at time.Time) notice {
	was, where := change.from, from(change.to.Key)
	switch {
	case was.Suspect() && !at.Before(was.SuspectUntil):
		return notice{v1.EventTypeNormal, EventUnknown, fmt.Sprintf(
			"The volume is no longer suspected to be %s%s, but has not been checked there since it left. Pods may use it there again unless the node is held.",
			stateWord(was.State), where)}
	case change.to.Source == "" && !was.Source.Polled():
		return notice{v1.EventTypeNormal, EventUnknown, fmt.Sprintf(
			"The volume is no longer reported %s%s, but has not been confirmed healthy.",
			stateWord(was.State), where)}
	}
	return notice{v1.EventTypeNormal, EventNormal, "The volume is healthy again" + where + "."}
}

func from(key volume.Key) string {
	if key.Everywhere() {
		return ""
	}
	return " from node " + key.Node
}

func sentence(s Status) string {
	what := fmt.Sprintf("The volume is %s%s", stateWord(s.State), from(s.Key))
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

func stateWord(state volume.State) string {
	switch state {
	case volume.StateDataLoss:
		return "losing data"
	case volume.StateInaccessible:
		return "inaccessible"
	default:
		return "degraded"
	}
}

// nextStep says what follows, and what a person can do. notReady is a node that uses
// the volume and is not Ready: it explains more than the storage system can.
func nextStep(s Status, notReady string) string {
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
	case s.State == volume.StateInaccessible && !s.Key.Everywhere():
		return "Pods on this node that use it may be moved; see their events."
	case s.State == volume.StateInaccessible:
		return "No pod is moved, since that cannot help. " + check
	case s.State == volume.StateDataLoss:
		return "No pod is moved. " + check + " Consider restoring from a backup."
	case hasKind(s.Conditions, volume.Abnormal):
		return "The driver does not report what is wrong, nor on which node. No pod is moved (see --legacy-abnormal). " + check
	default:
		return "No pod is moved. " + check
	}
}

// nodeNotReady finds a node that is not Ready among those of the pods that use the
// volume.
func (m *Monitor) nodeNotReady(handle volume.Handle) string {
	for _, pv := range m.volumes.of(handle) {
		claim := m.look.claimOf(pv)
		if claim == nil {
			continue
		}
		pods, _ := m.look.pods.Pods(claim.Namespace).List(labels.Everything()) // listers do not fail
		for _, pod := range pods {
			if pod.Spec.NodeName == "" || kube.Finished(pod) || !usesClaim(pod, claim.Name) {
				continue
			}
			if node, err := m.look.nodes.Get(pod.Spec.NodeName); err == nil && !kube.NodeReady(node) {
				return node.Name
			}
		}
	}
	return ""
}

// report logs a transition and makes its event.
func (m *Monitor) report(ctx context.Context, change transition) {
	to := change.to
	if change.from.State != to.State || change.from.Confirmed != to.Confirmed || change.from.Waiting != to.Waiting || change.from.Suspect() != to.Suspect() {
		klog.FromContext(ctx).Info("Health of volume changed",
			"volumeHandle", to.Key.Handle, "node", to.Key.Node, "from", change.from.State, "to", to.State,
			"confirmed", to.Confirmed, "waitingFor", to.Waiting, "suspect", to.Suspect(), "source", to.Source,
			"reason", to.Reason, "message", text.Prefix(to.Message, maxMessageBytes))
	}
	n, ok := m.announcer.noticeOf(change, m.cfg.Clock.Now())
	if !ok || m.cfg.Recorder == nil {
		return
	}
	for _, pv := range m.volumes.of(to.Key.Handle) {
		if claim := m.look.claimOf(pv); claim != nil {
			m.cfg.Recorder.Event(claim, n.eventType, n.reason, text.Prefix(n.message, maxMessageBytes))
		}
	}
}
