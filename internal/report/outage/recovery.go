package outage

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// An outage ends when the pod or its successor has reached the state that the pod had before the failure, usually
// Ready, or when the pod's controller wants no successor.

const (
	// soundAfter is how long a node must have worked since its failure before a pod that is not Ready is blamed on its
	// program. A node whose container runtime hangs is Ready for three minutes at a time.
	soundAfter = 210 * time.Second
)

// noticedBy dates a failure back to when it made a pod unready, if that was shortly before the failure was reported.
func (f failure) noticedBy(pod *v1.Pod, within time.Duration) failure {
	if unready := move.ReadyChangedAt(pod); !move.IsReady(pod) && unready.After(f.since.Add(-within)) {
		f.since = move.Earlier(f.since, unready)
	}
	return f
}

// hit returns the outage of a pod that the failure has hit. It notes the state that the pod had before, which ends the outage.
func (f failure) hit(pod *v1.Pod) outage {
	longBefore := func(at time.Time) bool { return !at.IsZero() && at.Before(f.since.Add(-noticedWithin)) }
	switch {
	case move.IsReady(pod):
		f.before = status.PodReady
	case f.kind == status.DeadNode && longBefore(podstate.WaitingSince(pod)):
		f.before = status.PodScheduled
	case longBefore(move.ReadyChangedAt(pod)), podstate.WasNeverReady(pod):
		f.before = status.PodStarted
	default:
		f.before = status.PodReady
	}
	return outage{failure: f, pod: pod, showsLate: true}
}

// follow passes an outage on to the pod's successor, and reports whether the outage lasts. The tracker, the record of a
// move and a command that finds no leader all rely on this one rule. found has the outages that are known so far.
func (t *Tracker) follow(o outage, evidence volume.NodeEvidence, found map[string]outage) (_ outage, down bool) {
	if o.isActive() {
		return o.onItsNode(), t.isStillDown(o)
	}

	successors := t.successorsOf(o)

	// A Ready successor must not end the alert while the old pod may still write the same volume.
	o.runsTwice = t.runsTwice(o, successors, evidence)
	if o.runsTwice {
		state, _ := t.stateOf(o.pod.Spec.NodeName)
		o.bootID = state.BootID
		return o, true
	}

	if len(successors) == 0 {
		return o, t.needsSuccessor(o)
	}

	if pod := o.pickUnwell(successors, found); pod != nil {
		hasEnded := t.hasRecovered(pod, o.since) || o.wasReplacedBefore(pod)
		return outage{failure: o.failure, pod: pod, isSuccessor: true}.onItsNode(), !hasEnded
	}

	// The Ready pods may be the other replicas on a shared claim.
	return o, move.IsOwnedBy(o.pod, "ReplicaSet") && t.lacksReplicas(o.pod)
}

// pickUnwell returns a successor that has not recovered, or nil. Nothing ties a replica on a share to its successor, so it
// prefers one that no other failed pod has taken, and passes over the replicas that ran before the failure.
func (o outage) pickUnwell(successors []*v1.Pod, found map[string]outage) (taken *v1.Pod) {
	for _, pod := range successors {
		ranBefore := pod.Name != o.pod.Name && move.HasStarted(pod) && pod.CreationTimestamp.Time.Before(o.since.Add(-noticedWithin))
		if ranBefore || podstate.IsAsWell(pod, o.before) {
			continue
		}

		if other, known := found[move.PodName(pod)]; !known || other.kind == status.Stuck {
			return pod
		}
		taken = cmp.Or(taken, pod)
	}
	return taken
}

// wasReplacedBefore reports whether a pod's trouble came after the end of this outage. The old pod of a ReplicaSet stays
// on its dead node for as long as that is down, and must not be blamed for each later restart.
func (o outage) wasReplacedBefore(pod *v1.Pod) bool {
	isRemembered := !o.hitAt.IsZero()
	if isRemembered || o.gone {
		return false
	}

	endedAt := move.ReadyChangedAt(o.pod)
	if o.pod.DeletionTimestamp != nil {
		endedAt = o.pod.DeletionTimestamp.Time
	}
	hasWorked := move.HasStarted(pod) && !podstate.WasNeverReady(pod)
	return hasWorked || pod.CreationTimestamp.After(endedAt.Add(successorWithin))
}

// onItsNode names the node of a stuck pod, which may have changed. Any other outage keeps the node of its failure.
func (o outage) onItsNode() outage {
	if o.kind == status.Stuck {
		o.node = o.pod.Spec.NodeName
	}
	return o
}

// isStillDown reports whether the outage lasts, for a pod that is neither finished nor being deleted.
func (t *Tracker) isStillDown(o outage) bool {
	// The end of the failure is not the end of the outage: the pod must also get back to its state from before.
	recovers := o.isSuccessor || o.stayed || o.kind == status.Stuck
	if !recovers || !podstate.IsAsWell(o.pod, o.before) || t.isCutOff(o.pod) {
		return true
	}

	// If a Node is deleted and registers again, nothing has marked its pods as not Ready. Their status is the old one.
	state, _ := t.stateOf(o.pod.Spec.NodeName)
	isStale := move.ReadyChangedAt(o.pod).Before(state.Since) && t.cfg.Clock.Since(state.Since) < podstate.FirstReportWithin
	if o.stayed && isStale {
		return true
	}

	// A node that has just been away may fail again, so a pod that is not Ready there is not blamed on its program yet.
	mayHang := move.Runs(o.pod) && !move.IsReady(o.pod) && !podstate.WasNeverReady(o.pod)
	isUncertain := o.stayed && o.kind == status.DeadNode && mayHang
	readyFor := t.cfg.Leases.RenewTime(o.pod.Spec.NodeName).Sub(state.Since) // both by the node's clock
	return isUncertain && min(readyFor, t.cfg.Clock.Since(o.hitAt)) < soundAfter
}

// runsTwice reports whether Kubernetes has started a second writer on another node, while the pod may still write.
func (t *Tracker) runsTwice(o outage, successors []*v1.Pod, evidence volume.NodeEvidence) bool {
	node := o.pod.Spec.NodeName
	runsElsewhere := func(pod *v1.Pod) bool { return move.HasStarted(pod) && pod.Spec.NodeName != node }
	if !slices.ContainsFunc(successors, runsElsewhere) || !t.reader.AdmitsSecondWriter(o.pod) || t.isCutOff(o.pod) {
		return false
	}

	// A force-delete stops no program. Only the kubelet does, once it is back.
	_, answers := evidence.Alive[node]
	showsLife := answers && !evidence.Machines[node].Rebooted
	if o.gone {
		return o.runsTwice && showsLife
	}

	state, _ := t.stateOf(node)
	responds := state.Phase() < nodestate.Overdue

	// A kubelet that is just back has yet to report its pods. After a reboot, their containers only seem to run.
	isJustBack := responds && t.cfg.Clock.Since(state.Since) < move.StopsWithin
	ranTwiceInThisBoot := o.runsTwice && o.bootID == state.BootID
	if isJustBack && !ranTwiceInThisBoot {
		return false
	}

	outlivesGracePeriod := responds && t.cannotStop(o.pod)
	mayRun := showsLife || outlivesGracePeriod
	return mayRun && slices.ContainsFunc(o.pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running != nil })
}

// isCutOff reports whether a network fence keeps a pod's node from one of its volumes. The pod may still be Ready.
func (t *Tracker) isCutOff(pod *v1.Pod) bool {
	node, err := t.nodes.Get(pod.Spec.NodeName)
	if err != nil || !hold.IsCutOff(node, t.cfg.Drivers.Name()) {
		return false
	}

	return slices.ContainsFunc(t.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool {
		return t.isOurs(pv) && hold.HasFencedVolumeOf(node, t.cfg.Drivers, kube.CSISource(pv).Driver)
	})
}

// successorsOf returns the pods that replace the pod of an outage: the one with its name, or else newer users of its claims.
func (t *Tracker) successorsOf(o outage) (pods []*v1.Pod) {
	if pod, err := t.pods.Pods(o.pod.Namespace).Get(o.pod.Name); err == nil && podstate.IsActive(pod) {
		return []*v1.Pod{pod}
	}
	if move.IsOwnedBy(o.pod, "StatefulSet") {
		return nil
	}

	for _, pv := range t.reader.VolumesOf(o.pod) {
		pods = append(pods, t.usersOf(pv)...)
	}
	if podstate.HasEphemeralVolume(o.pod) {
		pods = append(pods, t.unreadyPodsOfOwner(o.pod)...)
	}

	// An older pod that shares the claim replaces nothing.
	pods = slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return pod.CreationTimestamp.Before(&o.pod.CreationTimestamp) })

	// Several workloads may share the claim. After a rollout, the successor has another owner too.
	hasOtherOwner := func(pod *v1.Pod) bool { return podstate.OwnerOf(pod).Name != podstate.OwnerOf(o.pod).Name }
	if own := slices.DeleteFunc(slices.Clone(pods), hasOtherOwner); len(own) > 0 {
		return own
	}
	if move.IsOwnedBy(o.pod, "ReplicaSet") && t.lacksReplicas(o.pod) {
		return nil // Its successor has yet to be created.
	}
	return pods
}

// unreadyPodsOfOwner finds the successors that no claim leads to.
func (t *Tracker) unreadyPodsOfOwner(pod *v1.Pod) []*v1.Pod {
	return slices.DeleteFunc(slices.Concat(t.unreadyPods(unscheduled), t.unreadyPods(troubled)), func(other *v1.Pod) bool {
		return other.Namespace != pod.Namespace || podstate.OwnerOf(other).Name != podstate.OwnerOf(pod).Name
	})
}
