package failover

import (
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/internal/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of events.
const (
	// EventRefused on a pod: its volume fails and it is not moved; the message
	// says why and what to do. On a VolumeAttachment, where there is no pod that
	// could be told: Kubernetes does not detach the volume.
	EventRefused = "FailoverRefused"
	// EventWouldMove on a pod: enforce would move it.
	EventWouldMove = "FailoverWouldMove"
	// EventDelayed on a pod: its volume fails and it is to be moved, but not yet; the
	// message says what it waits for.
	EventDelayed = "FailoverDelayed"
	// EventBreakerOpen on the CSIDriver: too many nodes fail, or a trial has failed;
	// nothing moves.
	EventBreakerOpen = "FailoverBreakerOpen"
	// EventBreakerHalfOpen on the CSIDriver: pods are moved as trials.
	EventBreakerHalfOpen = "FailoverBreakerHalfOpen"
	// EventBreakerClosed on the CSIDriver: the mass failure is over.
	EventBreakerClosed = "FailoverBreakerClosed"
)

const (
	// announcementKept is how long it is remembered what a pod was told after no
	// decision concerns it any more: a volume that comes and goes is no news.
	announcementKept = 5 * time.Minute
	// waitPatience is how long a pod waits without an event for what mostly ends by
	// itself in that time.
	waitPatience = time.Minute
)

// announcer tells an object's owner once what is decided, until it changes.
type announcer struct {
	recorder record.EventRecorder
	states   map[types.UID]announcement
	reported events.Dedup[types.UID, string]
	// state is the state of the circuit breaker that was last reported.
	state BreakerState
}

type announcement struct {
	key string
	// since and seen are the times of the first and the latest decision with this key.
	since, seen time.Time
}

func newAnnouncer(recorder record.EventRecorder) *announcer {
	return &announcer{recorder: recorder, states: map[types.UID]announcement{}, state: BreakerClosed}
}

// announce emits the events that the decision calls for.
func (n *announcer) announce(mode Mode, d Decision, now time.Time) {
	if n.recorder == nil {
		return
	}
	for uid, state := range n.states {
		if now.Sub(state.seen) > announcementKept {
			delete(n.states, uid)
			n.reported.Forget(uid)
		}
	}
	for _, a := range d.Answers {
		if !a.Lead {
			continue
		}
		event, message := eventOf(mode, a)
		key := ""
		if event != "" {
			key = event + "/" + string(a.Primary().Code)
		}
		for _, object := range subjects(a) {
			state := n.states[object.UID]
			if key != state.key {
				state = announcement{key: key, since: now}
				n.reported.Forget(object.UID)
			}
			state.seen = now
			n.states[object.UID] = state
			if key != "" && now.Sub(state.since) >= patience(a) && n.reported.Due(object.UID, key, now) {
				n.recorder.Event(object, v1.EventTypeWarning, event, message)
			}
		}
	}
}

// subjects are those whose owners an answer concerns: its pods, or what is still
// attached where no pod is left.
func subjects(a Answer) (objects []*v1.ObjectReference) {
	for _, pod := range a.Closure.Pods {
		objects = append(objects, &v1.ObjectReference{
			APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
		})
	}
	if len(objects) > 0 {
		return objects
	}
	for _, vol := range a.Closure.Volumes {
		if vol.AttachmentUID != "" {
			objects = append(objects, &v1.ObjectReference{
				APIVersion: "storage.k8s.io/v1", Kind: "VolumeAttachment", Name: vol.Attachment, UID: vol.AttachmentUID,
			})
		}
	}
	return objects
}

// eventOf renders an answer for its subjects; empty where they need not know.
func eventOf(mode Mode, a Answer) (event, message string) {
	volume := fmt.Sprintf("Volume %s%s is inaccessible from node %s", a.Key.Handle, persistentVolumes(a), a.Key.Node)
	switch {
	case a.Action == ActionRefuse:
		return EventRefused, volume + ", but its pods are not moved: " + sentences(a.Against())
	case a.Action == ActionReport && a.Primary().Code == CodeNotDetached:
		return EventRefused, volume + "; " + sentences(a.Against())
	case a.Action == ActionMove && mode == ModeObserve:
		return EventWouldMove, fmt.Sprintf("%s; --failover-mode=enforce would move %d pods off the node", volume, len(a.Closure.Pods))
	case a.Action == ActionWait:
		return EventDelayed, volume + ", and its pods are not moved yet: " + sentences(a.Against())
	}
	return "", ""
}

// persistentVolumes names those of the failing volume, in brackets.
func persistentVolumes(a Answer) string {
	var names []string
	for _, v := range a.Closure.Volumes {
		if v.Handle == a.Key.Handle {
			names = append(names, v.PV)
		}
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return " (PersistentVolume " + names[0] + ")"
	}
	return " (PersistentVolumes " + strings.Join(names, ", ") + ")"
}

// patience is how long an answer must last before the pods have an event of it.
func patience(a Answer) time.Duration {
	if a.Action != ActionWait {
		return 0
	}
	switch a.Primary().Code {
	case CodeBreakerOpen, CodeBreakerHalfOpen, CodeHoldLimit, CodeNodesHeld, CodeLastNode, CodeBackoff, CodeMaintenance:
		return 0
	default:
		return waitPatience
	}
}

// maxMessage bounds an event's message below the 1024 bytes of the API.
const maxMessage = 700

func sentences(reasons []Reason) string {
	parts := make([]string, len(reasons))
	for i, r := range reasons {
		parts[i] = string(r.Code) + ": " + r.Message
	}
	return text.Truncate(strings.Join(parts, ". "), maxMessage)
}

// breaker emits an event on the driver's CSIDriver when the state of the circuit
// breaker changes.
func (n *announcer) breaker(driver string, uid types.UID, brake Brake) {
	if n.recorder == nil || n.state == brake.State {
		return
	}
	before := n.state
	n.state = brake.State
	object := &v1.ObjectReference{APIVersion: "storage.k8s.io/v1", Kind: "CSIDriver", Name: driver, UID: uid}
	failing := fmt.Sprintf("%d of %d nodes with the driver fail, %d may (--max-failing-nodes): %s",
		len(brake.Failing), brake.Carriers, brake.Limit, someOf(brake.Failing))
	switch {
	case brake.State == BreakerClosed:
		n.recorder.Event(object, v1.EventTypeNormal, EventBreakerClosed, "Failing nodes are within the limit again; failover goes on")
	case brake.State == BreakerHalfOpen:
		n.recorder.Event(object, v1.EventTypeNormal, EventBreakerHalfOpen, failing+
			". One pod is moved now as a trial; if it runs elsewhere with its volume, the others follow, twice as many at a time")
	case before == BreakerHalfOpen:
		n.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"A pod that was moved as a trial does not run elsewhere. %s. Nothing is moved until %s, when the next trial begins. Check the storage system, and the events of the pods that do not start",
			failing, stamp(brake.Until)))
	default:
		n.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"%s. Nothing is moved until %s, when one pod is moved as a trial. Check the storage system, and what these nodes have in common", failing, stamp(brake.Until)))
	}
}

// someOf lists the first names.
func someOf(names []string) string {
	const shown = 10
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// detail renders what the driver said, for the middle of a sentence.
func detail(v volume.Verdict) string {
	switch {
	case v.Reason != "" && v.Message != "":
		return " (" + v.Reason + ": " + v.Message + ")"
	case v.Reason+v.Message != "":
		return " (" + v.Reason + v.Message + ")"
	default:
		return ""
	}
}

// stamp renders a time for a sentence.
func stamp(t time.Time) string { return t.UTC().Format("15:04:05 UTC") }

func podName(pod *v1.Pod) string { return pod.Namespace + "/" + pod.Name }
