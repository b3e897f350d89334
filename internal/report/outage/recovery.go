package outage

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// An outage ends when the pod or its successor is as well as the pod was before the failure, or when no successor is wanted.

// firstReportWithin is how soon after its scheduling the kubelet reports a new pod as not Ready.
const firstReportWithin = 5 * time.Second

// hit returns the outage of a pod that the failure has hit.
func (f failure) hit(pod *v1.Pod) outage {
	longBefore := func(at time.Time) bool { return !at.IsZero() && at.Before(f.since.Add(-noticedWithin)) }
	switch {
	case move.IsReady(pod):
		f.before = status.PodReady
	case f.kind == status.DeadNode && longBefore(waitingSince(pod)):
		f.before = status.PodScheduled
	case longBefore(move.ReadyChangedAt(pod)), wasNeverReady(pod):
		f.before = status.PodStarted
	default:
		f.before = status.PodReady
	}
	return outage{failure: f, pod: pod}
}

// wasNeverReady reports whether a pod that is not Ready has been so since its kubelet first reported it.
func wasNeverReady(pod *v1.Pod) bool {
	scheduledAt := move.Latest(pod.CreationTimestamp.Time, kube.ConditionOf(pod, v1.PodScheduled).LastTransitionTime.Time)
	return !move.PassesProbes(pod) && move.ReadyChangedAt(pod).Sub(scheduledAt) < firstReportWithin
}

// isAsWell reports whether a pod has reached a state. If the state is unknown, the pod only has to start.
func isAsWell(pod *v1.Pod, before status.PodState) bool {
	switch before {
	case status.PodReady:
		return move.IsReady(pod)
	case status.PodScheduled:
		return pod.Spec.NodeName != ""
	default:
		return move.IsReady(pod) || !move.WaitsForMounts(pod)
	}
}

// follow passes an outage on to the pod's successor, and reports whether it lasts.
func (t *Tracker) follow(o outage) (_ outage, down bool) {
	if o.isActive() {
		recovers := o.isSuccessor || o.stayed
		return o, !recovers || !isAsWell(o.pod, o.before) || t.isCutOff(o.pod)
	}
	successors := t.successorsOf(o)
	if len(successors) == 0 {
		return o, t.needsSuccessor(o)
	}
	for _, pod := range successors {
		if !isAsWell(pod, o.before) {
			return outage{failure: o.failure, pod: pod, isSuccessor: true}, !t.hasRecovered(pod, o.since)
		}
	}
	// The Ready pods may be the other replicas on a shared claim.
	return o, move.IsOwnedBy(o.pod, "ReplicaSet") && t.lacksReplicas(o.pod)
}

// isCutOff reports whether a network fence keeps a pod's node from one of its volumes. The pod may still be Ready.
func (t *Tracker) isCutOff(pod *v1.Pod) bool {
	node, err := t.nodes.Get(pod.Spec.NodeName)
	if err != nil || !hold.IsCutOff(node, t.cfg.Drivers.Name()) {
		return false
	}
	fenced := sets.New[string]()
	for _, held := range hold.Of(node, t.cfg.Drivers.Name()).Fenced() {
		fenced.Insert(t.cfg.Drivers.DriverOf(held.Handle))
	}
	return slices.ContainsFunc(t.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool {
		return t.isOurs(pv) && fenced.Has(kube.CSISource(pv).Driver)
	})
}

func (t *Tracker) successorsOf(o outage) (pods []*v1.Pod) {
	if pod, err := t.pods.Pods(o.pod.Namespace).Get(o.pod.Name); err == nil && isActive(pod) {
		return []*v1.Pod{pod}
	}
	if move.IsOwnedBy(o.pod, "StatefulSet") {
		return nil
	}
	for _, pv := range t.reader.VolumesOf(o.pod) {
		pods = append(pods, t.usersOf(pv)...)
	}
	// An older pod that shares the claim replaces nothing.
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return pod.CreationTimestamp.Before(&o.pod.CreationTimestamp) })
}

// isEndedByKubernetes reports whether a pod gets past a dead node without ha-sidecar. Kubernetes evicts a pod after five
// minutes, which helps a ReplicaSet on a share. It detaches a volume by force six minutes after its last pod is gone.
func (t *Tracker) isEndedByKubernetes(o *outage) bool {
	state, _ := t.stateOf(o.node)
	if state.Ready() || o.kind != status.DeadNode {
		return false
	}

	// A Node that was deleted while it was Ready gets no fence, so a broken attacher would show only after those six minutes.
	if state.Deleted() && o.isSuccessor {
		return false
	}

	volumes := t.reader.VolumesOf(o.pod)
	if o.isSuccessor {
		return !slices.ContainsFunc(t.podsOn(o.node), func(old *v1.Pod) bool {
			return !kube.Finished(old) && slices.ContainsFunc(volumes, func(pv *v1.PersistentVolume) bool { return t.uses(old, pv.Name) })
		})
	}
	needsDetach := func(pv *v1.PersistentVolume) bool {
		return volume.Exclusive(pv) && t.attachmentOf(pv.Name, o.node) != nil
	}
	return move.IsReplacedByKubernetes(o.pod) && !slices.ContainsFunc(volumes, needsDetach)
}
