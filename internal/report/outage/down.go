package outage

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// mountsWithin is how long a pod may wait for a mount on a node where its volume has failed.
	mountsWithin = 30 * time.Second
	// noticedWithin is how long a failure may make a pod unready before it is reported.
	noticedWithin = time.Minute
	// hangShowsWithin is the same time for a container runtime that hangs, which the kubelet reports only after three minutes.
	hangShowsWithin = 5 * time.Minute
)

// findDown returns the pods that are down, by namespace and name. It reads the objects, and what the health monitor and
// the movers have read from them, but nothing that this Tracker has seen before. So each leader finds the same pods.
func (t *Tracker) findDown(evidence volume.NodeEvidence) map[string]outage {
	hit, waiting := t.onFailedNodes()
	confirmed := t.confirmations()

	// If several candidates name the same pod, the first one explains its outage.
	candidates := slices.Concat(
		hit, t.onFailedVolumes(), t.onFailedInlineVolumes(), t.ofOpenRecords(), waiting, t.waitingForMoves(), t.notReadySinceReturn(),
		t.missingReplicas(), t.missingOrdinals(waiting), t.stuck(),
	)

	found := map[string]outage{}
	for _, candidate := range candidates {
		o, down := t.follow(candidate, evidence, found)
		if _, known := found[move.PodName(o.pod)]; down && !known && t.isListed(o) {
			o.since = move.Earlier(o.since, t.cfg.Clock.Now()) // A kubelet's clock may be ahead.
			o.confirmed = confirmed[o.node]
			found[move.PodName(o.pod)] = o
		}
	}
	return found
}

// confirmations returns when the failure of each node, or of a volume there, was first confirmed.
func (t *Tracker) confirmations() map[string]time.Time {
	byNode := map[string]time.Time{}
	for _, v := range t.cfg.Health.Verdicts() {
		if v.FailsFromNode() && !v.Suspect() {
			byNode[v.Key.Node] = move.Earlier(byNode[v.Key.Node], v.ConfirmedAt)
		}
	}
	return byNode
}

// onFailedNodes returns the pods on failed nodes, and those that wait for a volume of such a node.
func (t *Tracker) onFailedNodes() (hit, waiting []outage) {
	pinned := t.findPinnedPods()
	for name := range t.troubledNodes().Union(sets.KeySet(pinned)) {
		state, heartbeat := t.stateOf(name)
		if state.Phase() == nodestate.Up {
			continue
		}

		f := failure{node: name, kind: status.DeadNode, since: state.Since, detail: "node " + name + " is not Ready"}
		silent := state.Phase() >= nodestate.Overdue
		if silent {
			f.since = cmp.Or(heartbeat, state.Since)
			f.detail = "node " + name + " does not respond"
		}
		if state.Unknown() { // The Lease has the time of the node's own clock.
			f.since = move.Earlier(f.since, state.Since)
		}

		for _, pod := range t.podsOn(name) {
			switch {
			case state.RuntimeHangs && !move.IsReady(pod):
				o := f.noticedBy(pod, hangShowsWithin).hit(pod)
				o.relapsed = true // Such a node is Ready again whenever a call to its runtime has timed out.
				hit = append(hit, o)
			case silent, !move.IsReady(pod):
				o := f.hit(pod)
				o.showsLate = silent
				hit = append(hit, o)
			}
		}

		waiting = append(waiting, t.waitingForVolumes(f)...)
		for _, pod := range pinned[name] {
			waiting = append(waiting, outage{failure: f, pod: pod, isSuccessor: true})
		}
	}

	// A successor may itself be on a failed node. That explains it better than the failure of its predecessor.
	hasEnded := func(o outage) bool { return !o.isActive() }
	active := slices.DeleteFunc(slices.Clone(hit), hasEnded)
	ended := slices.DeleteFunc(hit, func(o outage) bool { return o.isActive() })
	return append(active, ended...), waiting
}

// notReadySinceReturn returns the pods that have not become Ready again since their node came back.
func (t *Tracker) notReadySinceReturn() (waiting []outage) {
	for _, pod := range t.unreadyPods(troubled) {
		state, _ := t.stateOf(pod.Spec.NodeName)
		if state.Phase() != nodestate.Up || podstate.WasNeverReady(pod) || podstate.HasClosedGate(pod) {
			continue
		}

		// A kubelet writes the times of its node and of its containers, so they can be compared whatever its clock says.
		f := failure{node: pod.Spec.NodeName, kind: status.DeadNode, since: move.ReadyChangedAt(pod), before: status.PodReady}
		switch containers := kube.ConditionOf(pod, v1.ContainersReady); {
		case containers.Status != v1.ConditionFalse: // Only the node controller has marked it.
		case containers.LastTransitionTime.Sub(state.Since) >= podstate.FirstReportWithin:
			continue // Its program has failed later.
		case move.WaitsForMounts(pod) && !f.since.Before(state.Since):
			continue // It is found as a start that takes long.
		case state.Since.Sub(containers.LastTransitionTime.Time) > noticedWithin && !podstate.WasReadyUntilStopped(pod):
			f.before = status.PodStarted
		}
		waiting = append(waiting, outage{failure: f, pod: pod, stayed: true})
	}
	return waiting
}

// stateOf returns the state of a node, and the time of its last heartbeat.
func (t *Tracker) stateOf(name string) (state nodestate.State, heartbeat time.Time) {
	node, _ := t.nodes.Get(name) // nil if it was deleted
	heartbeat, overdue := t.cfg.Leases.LastHeartbeat(name)
	return nodestate.ReportedWith(node, nodestate.Signs{Overdue: overdue}), heartbeat
}

// IsUp reports whether a node is Ready, and renews its Lease.
func (t *Tracker) IsUp(node string) bool {
	state, _ := t.stateOf(node)
	return state.Phase() == nodestate.Up
}

// waitingForVolumes returns the pods on other nodes that wait for a volume which is still attached to the failed node.
func (t *Tracker) waitingForVolumes(f failure) (waiting []outage) {
	for _, va := range t.attachmentsOn(f.node) {
		if pv, err := t.volumes.Get(ptr.Deref(va.Spec.Source.PersistentVolumeName, "")); err == nil {
			waiting = append(waiting, t.waitingFor(pv, f)...)
		}
	}
	return waiting
}

// waitingFor returns the pods that cannot start until a volume has left the node of a failure.
func (t *Tracker) waitingFor(pv *v1.PersistentVolume, f failure) (waiting []outage) {
	if slices.Contains(pv.Spec.AccessModes, v1.ReadWriteMany) {
		return nil
	}

	for _, pod := range t.usersOf(pv) {
		if pod.Spec.NodeName != f.node && !move.HasStarted(pod) {
			waiting = append(waiting, outage{failure: f, pod: pod, isSuccessor: true})
		}
	}
	return waiting
}

// waitingForMoves returns the successors that wait for a move which has outlasted its failure, as a fence does, or
// for a volume that a Ready node does not release.
func (t *Tracker) waitingForMoves() (waiting []outage) {
	for _, m := range slices.Concat(t.cfg.Operations(), t.cfg.Failover.Plan().Pending()) {
		for _, name := range m.Volumes {
			pv, err := t.volumes.Get(name)
			if err != nil || m.Node == "" {
				continue
			}

			// The move off a dead node goes on for a moment after its attachments are gone.
			f := failure{node: m.Node, kind: status.LostPath, since: cmp.Or(m.Since, t.cfg.Clock.Now())}
			if !t.IsUp(m.Node) {
				f.kind = status.DeadNode
			}
			waiting = append(waiting, t.waitingFor(pv, f)...)
		}
	}
	return waiting
}

// onFailedVolumes returns the pods whose volume the health monitor reports as failed, on their node or everywhere.
func (t *Tracker) onFailedVolumes() (hit []outage) {
	for _, v := range t.cfg.Health.Verdicts() {
		fails := v.State == volume.StateInaccessible || v.State == volume.StateDataLoss || v.MountFails
		if !fails && v.State != volume.StateDegraded {
			continue
		}

		current := fails && (!v.Suspect() || v.AlsoReported)
		users := t.cfg.Failover.PodsUsing(v.Key.Handle)
		for _, pod := range users {
			if !current && !t.cannotMount(pod, v) {
				continue
			}
			if hasOwnMountThatWorks(pod, v, users) {
				continue
			}

			if v.Key.Everywhere() || pod.Spec.NodeName == v.Key.Node {
				f := failure{node: pod.Spec.NodeName, kind: status.LostPath, since: v.Since, detail: move.Join(": ", "a volume fails", cmp.Or(v.Message, v.Reason))}
				if v.Source == volume.SourceNode {
					f.kind = status.DeadNode
				}

				o := f.noticedBy(pod, noticedWithin).hit(pod)
				o.showsLate = !v.AlsoReported // The verdict then has the time of an earlier failure.
				hit = append(hit, o)
			}
		}
	}
	return hit
}

// hasOwnMountThatWorks reports whether a Ready pod shares a failing volume with another pod on its node, and only that
// other pod's mount is known to fail.
func hasOwnMountThatWorks(pod *v1.Pod, v volume.Verdict, users []*v1.Pod) bool {
	if !move.IsReady(pod) || podstate.ReportsLostVolume(pod) {
		return false
	}
	if v.MountFails && !v.PathLost && !v.AlsoReported {
		return true
	}

	hasFailedMount := func(other *v1.Pod) bool {
		isOlder := !other.CreationTimestamp.After(v.Since)
		explainsFailure := isOlder || podstate.ReportsLostVolume(other)
		return explainsFailure && other.Spec.NodeName == v.Key.Node
	}
	return pod.CreationTimestamp.After(v.Since) && slices.ContainsFunc(users, hasFailedMount)
}

// cannotMount reports whether a pod waits for a volume that has failed on its node. The health monitor takes minutes to
// confirm such a failure, and the pod is down meanwhile.
func (t *Tracker) cannotMount(pod *v1.Pod, v volume.Verdict) bool {
	mounted := pod.Status.Phase != v1.PodPending || kube.ConditionOf(pod, v1.PodReadyToStartContainers).Status == v1.ConditionTrue
	if mounted || !podstate.IsActive(pod) {
		return false
	}

	if podstate.ReportsLostVolume(pod) {
		return true
	}

	return !v.SuspectUntil.IsZero() && t.cfg.Clock.Since(pod.CreationTimestamp.Time) > mountsWithin
}

// hasLostItsVolumes reports whether the pod of a known outage has been replaced, and has no PersistentVolume yet that
// would name its driver. That happens with an ephemeral volume, which is deleted with its pod.
func (t *Tracker) hasLostItsVolumes(o outage) bool {
	isReplaced := o.gone || o.isSuccessor
	return isReplaced && podstate.HasEphemeralVolume(o.pod) && len(t.reader.VolumesOf(o.pod)) == 0
}

// isListed reports whether this installation reports the outage. That includes the pods which no installation moves, as
// with a local volume, if their node is dead or their volume does not mount. Nothing else would page for them.
func (t *Tracker) isListed(o outage) bool {
	owner := t.owningPod(o.pod)
	if o.inline != nil {
		return !move.IsChosen(t.reader.CheckScope(o.pod, owner).Reason)
	}

	cannotMount := t.cfg.Drivers.IsCluster() && o.kind == status.Stuck && o.pod.Spec.NodeName != "" && move.WaitsForMounts(o.pod)
	listsUnwatched := o.kind == status.DeadNode || cannotMount

	isWatched := t.isOurs
	if listsUnwatched && !slices.ContainsFunc(t.reader.VolumesOf(o.pod), t.isOfOtherInstallation) {
		isWatched = func(*v1.PersistentVolume) bool { return true }
	}
	return t.reader.Covers(o.pod, owner, isWatched)
}

// isOfOtherInstallation reports whether another ha-sidecar may move a volume. A sidecar must assume that of each other
// CSI driver.
func (t *Tracker) isOfOtherInstallation(pv *v1.PersistentVolume) bool {
	source := kube.CSISource(pv)
	if source == nil || source.Driver == kube.NFSDriver || t.isOurs(pv) {
		return false
	}
	return !t.cfg.Drivers.IsCluster() || t.cfg.Drivers.HasSidecar(source.Driver)
}

// owningPod returns the pod whose opt-out a pod inherits, or nil.
func (t *Tracker) owningPod(pod *v1.Pod) *v1.Pod {
	if !move.IsOwnedBy(pod, "Pod") {
		return nil
	}
	owner, _ := t.pods.Pods(pod.Namespace).Get(podstate.OwnerOf(pod).Name) // nil if it is missing
	return owner
}

// isOurs reports whether this process does the failover for the volume's driver.
func (t *Tracker) isOurs(pv *v1.PersistentVolume) bool {
	source := kube.CSISource(pv)
	return source != nil && t.cfg.Drivers.Has(source.Driver) && !t.cfg.Drivers.HasSidecar(source.Driver)
}

func (t *Tracker) ourVolumesOf(pod *v1.Pod) []*v1.PersistentVolume {
	return slices.DeleteFunc(t.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool { return !t.isOurs(pv) })
}

// usersOf returns the active pods of a volume, by name.
func (t *Tracker) usersOf(pv *v1.PersistentVolume) []*v1.Pod {
	ref := ptr.Deref(pv.Spec.ClaimRef, v1.ObjectReference{})
	pods := slices.DeleteFunc(t.podsOfClaim(ref.Namespace+"/"+ref.Name), func(pod *v1.Pod) bool { return !podstate.IsActive(pod) })
	slices.SortFunc(pods, func(a, b *v1.Pod) int { return cmp.Compare(a.Name, b.Name) })
	return pods
}
