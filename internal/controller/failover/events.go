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
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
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
	state string
}

type eventState struct {
	key string
	// since and seen are the times of the first and the latest decision with this key.
	since, seen time.Time
}

func newReporter(recorder record.EventRecorder, drivers volume.Drivers, podsUsing func(volume.Handle) []*v1.Pod) *reporter {
	return &reporter{recorder: recorder, drivers: drivers, podsUsing: podsUsing, states: map[types.UID]eventState{}, state: status.BreakerClosed}
}

// reportVolumes tells each pod of a failing volume why it has not moved.
func (r *reporter) reportVolumes(mode plan.Mode, p plan.Plan, now time.Time) {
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
	report := func(object *v1.ObjectReference, vol plan.Volume) {
		if !done[object.UID] {
			done[object.UID] = true
			event, message := r.eventOf(mode, vol, p.Nodes[vol.Key.Node].Subject, object.Namespace)
			r.reportWhenDue(object, vol.Findings.Primary(), event, message, now)
		}
	}

	// Not only the volumes that lead: a closure of pods that stay grows as later ones find pods with nowhere to go.
	for _, vol := range p.Volumes {
		for _, object := range r.subjectsOf(vol) {
			report(object, vol)
		}

		// A pod that stays behind has a reason of its own.
		for _, failing := range failingVolumes(vol) {
			for _, staying := range failing.Staying {
				report(podReference(staying.Pod), plan.Volume{Key: vol.Key, Move: vol.Move, Findings: move.Findings{staying.Why}})
			}
		}
	}
}

// reportWhenDue emits an event on one object, once its cause has lasted long enough. event is "" if there is none.
func (r *reporter) reportWhenDue(object *v1.ObjectReference, why move.Finding, event, message string, now time.Time) {
	key := ""
	if event != "" {
		key = event + "/" + string(why.Reason)
	}

	state := r.states[object.UID]
	if key != state.key {
		state = eventState{key: key, since: now}
		r.reported.Forget(object.UID)
	}
	state.seen = now
	r.states[object.UID] = state

	lasts := key != "" && now.Sub(state.since) >= eventDelay(why)
	if lasts && r.reported.Due(object.UID, key, now) {
		r.recorder.Event(object, v1.EventTypeWarning, event, message)
	}
}

// subjectsOf returns the objects that get a volume's events: the pods of its move or, if there are none, its
// attachments and the pods that wait for the volume elsewhere.
func (r *reporter) subjectsOf(vol plan.Volume) (objects []*v1.ObjectReference) {
	closure := ptr.Deref(vol.Move, plan.Move{})
	for _, pod := range closure.Pods {
		objects = append(objects, podReference(pod))
	}
	if len(objects) > 0 {
		return objects
	}

	for _, pod := range r.podsUsing(vol.Key.Handle) {
		if pod.Status.Phase == v1.PodPending && pod.Spec.NodeName != vol.Key.Node {
			objects = append(objects, podReference(pod))
		}
	}

	for _, moved := range closure.Volumes {
		if moved.VolumeAttachmentUID != "" {
			objects = append(objects, &v1.ObjectReference{
				APIVersion: "storage.k8s.io/v1", Kind: "VolumeAttachment", Name: moved.Attachment, UID: moved.VolumeAttachmentUID,
			})
		}
	}
	return objects
}

func podReference(pod metav1.Object) *v1.ObjectReference {
	return &v1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.GetNamespace(), Name: pod.GetName(), UID: pod.GetUID()}
}

// eventOf returns the event about a volume for an object in namespace, or "" if it needs none.
func (r *reporter) eventOf(mode plan.Mode, vol plan.Volume, subject move.Subject, namespace string) (event, message string) {
	_, id := r.drivers.Split(vol.Key.Handle)
	failure := fmt.Sprintf("Volume %s%s is inaccessible from node %s", id, persistentVolumes(vol), vol.Key.Node)
	reasons := func() string { return formatReasons(vol.Findings.Against(), subject, namespace) }

	switch why := vol.Findings.Primary(); {
	case why.Effect() == move.Refuses:
		return EventRefused, failure + ", but this pod is not moved: " + reasons()
	case why.Reason == move.NotDetached:
		return EventRefused, failure + "; " + reasons()
	case why.Effect() == move.Permits && mode == plan.ModeObserve:
		return EventWouldMove, fmt.Sprintf("%s; --failover-mode=enforce would move %d pods off the node", failure, len(vol.Move.Pods))
	case why.Reason == move.PowerOff && mode == plan.ModeObserve:
		return EventWouldMove, fmt.Sprintf("%s; --failover-mode=enforce would switch the machine off, and move %d pods", failure, len(vol.Move.Pods))
	case why.Effect() == move.Delays, why.Reason == move.NoUser:
		return EventDelayed, failure + ", and its pods are not moved yet: " + reasons()
	}
	return "", ""
}

// failingVolumes returns the volumes of a move that have the failing handle.
func failingVolumes(vol plan.Volume) (failing []plan.MovedVolume) {
	for _, moved := range ptr.Deref(vol.Move, plan.Move{}).Volumes {
		if moved.Handle == vol.Key.Handle {
			failing = append(failing, moved)
		}
	}
	return failing
}

// persistentVolumes formats the names of the failing volume's PersistentVolumes.
func persistentVolumes(vol plan.Volume) string {
	var names []string
	for _, failing := range failingVolumes(vol) {
		names = append(names, failing.PV)
	}

	switch len(names) {
	case 0:
		return ""
	case 1:
		return " (PersistentVolume " + names[0] + ")"
	}
	return " (PersistentVolumes " + strings.Join(names, ", ") + ")"
}

// eventDelay is how long a finding must last before it is reported.
func eventDelay(why move.Finding) time.Duration {
	if why.Reason == move.Detaching || why.Reason == move.NoUser {
		return plan.IdleGrace // only a slow detach, and the wait after an unconfirmed failure, are longer
	}
	if why.Effect() != move.Delays || why.Reason.Row().EventAtOnce {
		return 0
	}
	return waitEventDelay
}

// maxMessage bounds an event's message below the 1024 bytes of the API.
const maxMessage = 700

// formatReasons words findings for the users of a namespace. namespace is empty for a VolumeAttachment.
func formatReasons(findings move.Findings, subject move.Subject, namespace string) string {
	parts := make([]string, len(findings))
	for i, f := range findings {
		parts[i] = string(f.Reason) + ": " + f.EventMessageIn(namespace, subject)
	}
	return text.Truncate(strings.Join(slices.Compact(parts), ". "), maxMessage)
}

// reportBreaker emits an event on the driver's CSIDriver when the state of the circuit
// breaker changes.
func (r *reporter) reportBreaker(object *v1.ObjectReference, breaker status.Breaker) {
	if r.recorder == nil || r.state == breaker.State {
		return
	}

	before := r.state
	r.state = breaker.State
	failing := fmt.Sprintf("%d of %d nodes with a covered driver fail, %d may (--max-failing-nodes): %s",
		len(breaker.Failing), breaker.Nodes, breaker.Limit, text.Names(breaker.Failing))
	if before == status.BreakerClosed && len(breaker.Failing) <= breaker.Limit {
		failing += ", but too few other nodes are known to work with their storage"
	}
	if len(breaker.Drivers) > 0 {
		failing = "For the volumes of " + text.Names(breaker.Drivers) + ", " + failing
	}

	switch {
	case breaker.State == status.BreakerClosed:
		r.recorder.Event(object, v1.EventTypeNormal, EventBreakerClosed, "Failing nodes are within the limit again; failover resumes")
	case breaker.State == status.BreakerHalfOpen:
		r.recorder.Event(object, v1.EventTypeNormal, EventBreakerHalfOpen, failing+
			". One pod is moved now as a trial, unless each needs a machine switched off; if it runs elsewhere with its volume, the others follow, twice as many at a time")
	case before == status.BreakerHalfOpen:
		r.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"A pod that was moved as a trial does not run elsewhere. %s. No pod of that storage is moved until %s, when the next trial begins. Check the storage system, and the events of the pods that do not start",
			failing, text.Time(breaker.Until)))
	default:
		r.recorder.Event(object, v1.EventTypeWarning, EventBreakerOpen, fmt.Sprintf(
			"%s. No pod of the failing storage is moved until %s, when one is moved as a trial, and no machine is switched off for one while so many fail. Check the storage system, and what these nodes have in common", failing, text.Time(breaker.Until)))
	}
}
