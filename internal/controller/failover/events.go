package failover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Reasons of events.
const (
	// EventRefused on a pod: its volume is failing, but the pod is not moved. On a VolumeAttachment: the
	// pod is gone, but Kubernetes does not detach the volume.
	EventRefused = "FailoverRefused"
	// EventWouldMove on a pod: enforce would move it.
	EventWouldMove = "FailoverWouldMove"
	// EventDelayed on a pod: its volume is failing, and the move has to wait.
	EventDelayed = "FailoverDelayed"
	// EventBreakerOpen on the CSIDriver: too many nodes fail, or a trial has failed;
	// nothing moves.
	EventBreakerOpen = "FailoverBreakerOpen"
	// EventBreakerHalfOpen on the CSIDriver: pods are moved as trials.
	EventBreakerHalfOpen = "FailoverBreakerHalfOpen"
	// EventBreakerClosed on the CSIDriver: the mass failure is over.
	EventBreakerClosed = "FailoverBreakerClosed"
	// EventInvalidAnnotation on a pod or StorageClass: its stall timeout cannot be read, and is ignored.
	EventInvalidAnnotation = "InvalidAnnotation"
)

const (
	// eventStateTTL is how long an object's last event is remembered after its volume recovers, so that a
	// flapping volume does not repeat the event.
	eventStateTTL = 5 * time.Minute
	// waitEventDelay suppresses the events about waits that usually end on their own within this time.
	waitEventDelay = time.Minute
)

// reporter emits an event when the decision about an object changes.
type reporter struct {
	recorder  record.EventRecorder
	drivers   volume.Drivers
	podsUsing func(volume.Handle) []*v1.Pod

	// states has the current decision about each pod or VolumeAttachment that may get an event.
	states   map[types.UID]eventState
	reported events.Dedup[types.UID, string]
	// state is the state of the circuit breaker that was last reported.
	state BreakerState
}

type eventState struct {
	key string
	// since and seen are the times of the first and the latest decision with this key.
	since, seen time.Time
}

func newReporter(recorder record.EventRecorder, drivers volume.Drivers, podsUsing func(volume.Handle) []*v1.Pod) *reporter {
	return &reporter{recorder: recorder, drivers: drivers, podsUsing: podsUsing, states: map[types.UID]eventState{}, state: BreakerClosed}
}

func (r *reporter) reportAnswers(mode Mode, d Decision, now time.Time) {
	if r.recorder == nil {
		return
	}

	for uid, state := range r.states {
		if now.Sub(state.seen) > eventStateTTL {
			delete(r.states, uid)
			r.reported.Forget(uid)
		}
	}

	// A pod with several failing volumes gets the event of the first.
	done := map[types.UID]bool{}
	report := func(object *v1.ObjectReference, a Answer) {
		if !done[object.UID] {
			done[object.UID] = true
			r.reportAnswer(object, mode, a, now)
		}
	}

	for _, a := range d.Answers {
		// Not only leads: a closure of pods that stay grows as later answers find pods with nowhere to go.
		for _, object := range r.subjectsOf(a) {
			report(object, a)
		}
		for _, vol := range a.Closure.Volumes {
			for _, pod := range vol.Staying {
				if vol.Handle == a.Key.Handle {
					report(podReference(pod.Namespace, pod.Name, pod.UID), Answer{Key: a.Key, Action: pod.Reason.Action, Reasons: []Reason{pod.Reason}, Closure: a.Closure})
				}
			}
		}
	}
}

// reportAnswer emits the event of an answer on one object, once the answer has lasted long enough.
func (r *reporter) reportAnswer(object *v1.ObjectReference, mode Mode, a Answer, now time.Time) {
	event, message := r.eventOf(mode, a, object.Namespace)
	key := ""
	if event != "" {
		key = event + "/" + string(a.Primary().Code)
	}

	state := r.states[object.UID]
	if key != state.key {
		state = eventState{key: key, since: now}
		r.reported.Forget(object.UID)
	}
	state.seen = now
	r.states[object.UID] = state

	lasts := key != "" && now.Sub(state.since) >= eventDelay(a)
	if lasts && r.reported.Due(object.UID, key, now) {
		r.recorder.Event(object, v1.EventTypeWarning, event, message)
	}
}

// subjectsOf returns the objects that get an answer's events: its pods or, if no pod is left, its
// attachments and the pods that wait for the volume elsewhere.
func (r *reporter) subjectsOf(a Answer) (objects []*v1.ObjectReference) {
	for _, pod := range a.Closure.Pods {
		objects = append(objects, podReference(pod.Namespace, pod.Name, pod.UID))
	}
	if len(objects) > 0 {
		return objects
	}

	for _, pod := range r.podsUsing(a.Key.Handle) {
		if pod.Status.Phase == v1.PodPending && pod.Spec.NodeName != a.Key.Node {
			objects = append(objects, podReference(pod.Namespace, pod.Name, pod.UID))
		}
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

func podReference(namespace, name string, uid types.UID) *v1.ObjectReference {
	return &v1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: name, UID: uid}
}

// eventOf returns the event for an answer on an object in namespace, or "" if it needs none.
func (r *reporter) eventOf(mode Mode, a Answer, namespace string) (event, message string) {
	_, id := r.drivers.Split(a.Key.Handle)
	volume := fmt.Sprintf("Volume %s%s is inaccessible from node %s", id, persistentVolumes(a), a.Key.Node)
	switch {
	case a.Action == ActionRefuse:
		return EventRefused, volume + ", but this pod is not moved: " + r.formatReasons(a.Against(), namespace)
	case a.Action == ActionReport && a.Primary().Code == CodeNotDetached:
		return EventRefused, volume + "; " + r.formatReasons(a.Against(), namespace)
	case a.Action == ActionMove && mode == ModeObserve:
		return EventWouldMove, fmt.Sprintf("%s; --failover-mode=enforce would move %d pods off the node", volume, len(a.Closure.Pods))
	case a.Primary().Code == CodePowerOff && mode == ModeObserve:
		return EventWouldMove, fmt.Sprintf("%s; --failover-mode=enforce would switch the machine off, and move %d pods", volume, len(a.Closure.Pods))
	case a.Action == ActionWait, a.Primary().Code == CodeNoUser:
		return EventDelayed, volume + ", and its pods are not moved yet: " + r.formatReasons(a.Against(), namespace)
	}
	return "", ""
}

// persistentVolumes formats the names of the failing volume's PersistentVolumes.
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

// eventDelay is how long an answer must last before it is reported.
func eventDelay(a Answer) time.Duration {
	code := a.Primary().Code
	if code == CodeDetaching || code == CodeNoUser {
		return idleGrace // only the wait after an unconfirmed failure is longer
	}
	if a.Action != ActionWait || move.Reason(code).Row().EventAtOnce {
		return 0
	}
	return waitEventDelay
}

// maxMessage bounds an event's message below the 1024 bytes of the API.
const maxMessage = 700

// formatReasons words reasons for the users of a namespace. A reason that names an object of another namespace is given
// without its details. namespace is empty for a VolumeAttachment, whose events Kubernetes stores in the namespace default.
func (r *reporter) formatReasons(reasons []Reason, namespace string) string {
	parts := make([]string, len(reasons))
	for i, reason := range reasons {
		if events.NamesOtherNamespace(reason.Message, namespace) {
			reason.Message = r.explainWithoutNames(reason.Code)
		}
		parts[i] = string(reason.Code) + ": " + reason.Message
	}
	return text.Truncate(strings.Join(slices.Compact(parts), ". "), maxMessage)
}

// explainWithoutNames returns the general meaning of a reason that involves another namespace.
func (r *reporter) explainWithoutNames(code Code) string {
	meaning := move.Subject{Sidecar: !r.drivers.IsCluster()}.Reword(move.Reason(code).Row().Meaning)
	if code == CodeOptedOut { // The table's text is about the pod's own opt-out.
		meaning = "the fence would cut off another pod that has opted out or not opted in"
	}
	return meaning + "; this involves another namespace, so ask an administrator to run kubectl ha-sidecar status"
}

// reportBreaker emits an event on the driver's CSIDriver when the state of the circuit
// breaker changes.
func (r *reporter) reportBreaker(object *v1.ObjectReference, status Brake) {
	if r.recorder == nil || r.state == status.State {
		return
	}

	before := r.state
	r.state = status.State
	failing := fmt.Sprintf("%d of %d nodes with a covered driver fail, %d may (--max-failing-nodes): %s",
		len(status.Failing), status.Carriers, status.Limit, text.Names(status.Failing))
	if before == BreakerClosed && len(status.Failing) <= status.Limit {
		failing += ", but too few other nodes are known to work with their storage"
	}
	if len(status.Drivers) > 0 {
		failing = "For the volumes of " + text.Names(status.Drivers) + ", " + failing
	}

	switch {
	case status.State == BreakerClosed:
		r.recorder.Event(object, v1.EventTypeNormal, EventBreakerClosed, "Failing nodes are within the limit again; failover resumes")
	case status.State == BreakerHalfOpen:
		r.recorder.Event(object, v1.EventTypeNormal, EventBreakerHalfOpen, failing+
			". One pod is moved now as a trial, unless each needs a machine switched off; if it runs elsewhere with its volume, the others follow, twice as many at a time")
	case before == BreakerHalfOpen:
		r.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"A pod that was moved as a trial does not run elsewhere. %s. No pod of that storage is moved until %s, when the next trial begins. Check the storage system, and the events of the pods that do not start",
			failing, text.Time(status.Until)))
	default:
		r.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"%s. No pod of the failing storage is moved until %s, when one is moved as a trial, and no machine is switched off for one while so many fail. Check the storage system, and what these nodes have in common", failing, text.Time(status.Until)))
	}
}

// timeoutAnnotations are the timeouts that users set on a pod or a StorageClass.
var timeoutAnnotations = []struct {
	key   string
	parse func(string) (time.Duration, bool)
	// ifInvalid continues a sentence about an invalid value.
	ifInvalid string
}{
	{volume.AnnotationStallTimeout, move.ParseStallTimeout, "is ignored. Set it to a duration with a unit, such as 90s, 10m or 24h, or to 0 for no wait"},
	{volume.AnnotationMountTimeout, move.ParseMountTimeout, "counts as off. Set it to a duration with a unit, such as 90s, 10m or 24h, or to off"},
}

// reportInvalidTimeouts reports an invalid timeout when it is set, long before a failure needs it.
func (r *reporter) reportInvalidTimeouts(before, after metav1.Object) {
	if after == nil || r.recorder == nil {
		return
	}

	for _, annotation := range timeoutAnnotations {
		value, isSet := after.GetAnnotations()[annotation.key]
		if !isSet {
			continue
		}
		if _, valid := annotation.parse(value); valid {
			continue
		}
		if before != nil {
			if old, ok := before.GetAnnotations()[annotation.key]; ok && old == value {
				continue
			}
		}

		object := podReference(after.GetNamespace(), after.GetName(), after.GetUID())
		if _, isPod := after.(*v1.Pod); !isPod {
			object.APIVersion = "storage.k8s.io/v1"
			object.Kind = "StorageClass"
		}
		r.recorder.Event(object, v1.EventTypeWarning, EventInvalidAnnotation, fmt.Sprintf("Annotation %s=%s %s", annotation.key, text.Quote(value), annotation.ifInvalid))
	}
}

// detail formats the driver's reason and message, in parentheses.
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
