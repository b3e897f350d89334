package outage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// detachesWithin is how long a detach may take before the attacher is named as the cause.
const detachesWithin = 15 * time.Second

// addCause adds a cause that keeps the pod down whatever its move waits for, such as storage that fails on many nodes
// or a csi-attacher that does not detach.
func (t *Tracker) addCause(o *outage, e explanation, a activity) explanation {
	if t.hasFailingDriver(o, a.failingStorage) {
		e.hasFailed = true
	}

	if mass, found := t.massFailureOf(o, a.failingStorage); found {
		// Advice for one pod, such as a cordon, would be wrong for all of them. But a dead node needs its own remedy.
		if o.kind != status.DeadNode || e.step == status.Starting {
			e.cause = mass
			if e.why.Pod != "" && e.why.Reason == move.BreakerHalfOpen {
				e.cause.Remedy += "; " + move.AdviseOwnTrial(e.why.Pod)
			}
			e.nextObstacle = move.Finding{}
			return e
		}
	}

	cannotMount := e.why.Reason == move.MountFails || e.why.Reason == move.MountNotMoved
	if tried := t.findOtherNodesTried(o.pod); cannotMount && len(tried) > 0 {
		e.why = t.blameVolume(e.why, tried)
	}

	switch {
	case e.step != status.Starting, e.why.Reason == move.AwaitingAttach:
		e = t.withLateDetach(o, e)
	case o.gone, o.pod.Spec.NodeName == "": // A successor with a node would not end the outage.
		late := t.withLateDetach(o, explanation{})
		e.nextObstacle = late.cause
		e.failing = e.failing || late.isFailing()
		e.hasFailed = e.hasFailed || late.hasFailed
	}

	if e.why.Reason == move.PowerOff { // some platforms detach only from a machine that is off
		e.causeError = cmp.Or(e.causeError, e.lastError)
	}
	if o.kind == status.DeadNode {
		e.why = t.warnOfSecondWriter(e.why, o.pod)
	}
	if a.showsLife && e.why.Effect() == move.Refuses {
		e.why.Note = move.Join(". ", "Its machine still answers, so restarting its kubelet may be enough", e.why.Note)
	}
	return e
}

// findOtherNodesTried returns the nodes on which one of a pod's volumes has failed to attach or mount before.
func (t *Tracker) findOtherNodesTried(pod *v1.Pod) []string {
	tried := sets.New[string]()
	for _, pv := range t.ourVolumesOf(pod) {
		tried.Insert(volume.ListedNodes(pv, volume.AnnotationMountFailedOn)...)
	}
	return sets.List(tried.Delete(pod.Spec.NodeName))
}

// blameVolume ends the advice to try another node, since a mount that fails on two is probably the volume's fault.
func (t *Tracker) blameVolume(why move.Finding, tried []string) move.Finding {
	why.KeepsPod = true
	why.Note = move.Join(". ", why.Note, "The volume has failed on node "+text.Names(tried)+" too, so another node will not help")
	why.Remedy = "read the pod's events, and check the volume's filesystem, its mount options and the storage system"

	for _, name := range tried {
		if node, err := t.nodes.Get(name); err == nil && node.Spec.Unschedulable {
			why.Remedy += "; if you have cordoned node " + name + " for this pod, run kubectl uncordon " + name
		}
	}
	return why
}

// massFailureOf returns the failure of the storage behind a pod's volume, if there is one.
func (t *Tracker) massFailureOf(o *outage, failing map[move.Storage]move.Finding) (move.Finding, bool) {
	for _, pv := range t.ourVolumesOf(o.pod) {
		if f, fails := failing[move.StorageOf(pv)]; fails && !o.workloadAtFault {
			return f, true
		}
	}
	return move.Finding{}, false
}

// hasFailingDriver reports whether any StorageClass of a pod's driver fails on many nodes. If no other pod of its own
// class has a mount, nothing else shows that this class has failed too.
func (t *Tracker) hasFailingDriver(o *outage, failing map[move.Storage]move.Finding) bool {
	for storage := range failing {
		mayBeOnIt := func(pv *v1.PersistentVolume) bool { return move.StorageOf(pv).MayBeOneSystemWith(storage) }
		if !o.workloadAtFault && slices.ContainsFunc(t.ourVolumesOf(o.pod), mayBeOnIt) {
			return true
		}
	}
	return false
}

// describeFailingStorage adds to each mass failure whether the driver's csi-attacher is late too. It does so for all
// pods of the driver alike, so that status still shows them as one entry.
func (t *Tracker) describeFailingStorage(failing map[move.Storage]move.Finding, found map[string]outage) map[move.Storage]move.Finding {
	if len(failing) == 0 {
		return nil
	}

	late := sets.New[string]()
	for _, o := range found {
		if t.withLateDetach(&o, explanation{}).cause.Reason == "" {
			continue
		}

		for _, pv := range t.ourVolumesOf(o.pod) {
			late.Insert(move.StorageOf(pv).Driver)
		}
	}

	described := maps.Clone(failing)
	for storage, f := range failing {
		if late.Has(storage.Driver) {
			f.Note = "Also, the driver's attacher is late with a detach"
			f.Remedy += "; if they work, read the log of the driver's attacher, and restart it if it hangs"
			described[storage] = f
		}
	}
	return described
}

// findWorkingPodsInFence names the pods that work again on a node that is back, while their fence is still pending.
func (t *Tracker) findWorkingPodsInFence() []string {
	fenced := map[string]sets.Set[string]{}
	for _, m := range t.cfg.Operations() {
		if state, _ := t.stateOf(m.Node); m.Step != status.Fencing || state.Phase() != nodestate.Up {
			continue
		}
		if fenced[m.Node] == nil {
			fenced[m.Node] = sets.New[string]()
		}
		fenced[m.Node].Insert(m.Volumes...)
	}

	names := sets.New[string]()
	for node, volumes := range fenced {
		for _, pod := range t.podsOn(node) {
			if move.IsReady(pod) && volumes.HasAny(t.volumeNamesOf(pod)...) {
				names.Insert(move.PodName(pod))
			}
		}
	}
	return sets.List(names)
}

// warnOfRestarts adds to the remedy for a late detach which working pods it stops. A fence cannot be taken back.
func (e explanation) warnOfRestarts(pods []string) explanation {
	if e.cause.Reason == move.DetachPending && len(pods) > 0 {
		e.cause.Remedy = cmp.Or(e.cause.Remedy, move.DetachPending.Row().Remedy) + "; it then also completes the fence of " + text.Names(pods) + ", which work now and will restart"
	}
	return e
}

// warnOfSecondWriter adds a warning to a refusal, or to a wait for a node's return, if Kubernetes will replace the pod
// by itself while the old one may still write.
func (t *Tracker) warnOfSecondWriter(why move.Finding, pod *v1.Pod) move.Finding {
	mayLast := why.Effect() != move.Delays || why.Reason.Row().AwaitsReturn
	if !mayLast || !t.reader.FateOf(pod).SecondWriter {
		return why
	}

	if move.IsKeptFromEviction(pod) {
		why.Note = move.Join(". ", why.Note, move.KeptFromEviction+"; "+move.AcceptSecondWriter)
		return why
	}

	why.Note = move.Join(". ", why.Note, move.SecondWriter.Forecast().Meaning)
	if why.Reason == move.Maintenance {
		why.Remedy = "to move the pod now, uncordon the node; a pause would not keep Kubernetes from replacing it"
	}
	return why
}

// withLateDetach names the csi-attacher as the cause if a detach fails or is slow. Whatever else the move waits for, no
// successor starts without that detach.
func (t *Tracker) withLateDetach(o *outage, e explanation) explanation {
	for _, pv := range t.reader.VolumesOf(o.pod) {
		va := cmp.Or(t.attachmentInTheWay(o, pv), &storagev1.VolumeAttachment{})
		w, pending := detachfence.WaitOf(va)
		waited := t.cfg.Clock.Since(w.Since)
		late := w.LastError != "" || waited >= detachesWithin
		if !pending || !late {
			continue
		}

		e.cause = move.Finding{Reason: move.Reason(w.Reason), Detail: w.Message}
		e.causeError = w.LastError
		if waited > e.cause.Reason.Deadline().After {
			e.hasFailed = true
		}
		if _, err := t.nodes.Get(va.Spec.NodeName); err != nil && w.LastError != "" {
			e.cause = explainDetachFromDeletedNode(e.cause, va)
		}
		if w.LastError == "" && slices.ContainsFunc(t.allPodsOn(o.node), isAttacherThatStays) && o.kind == status.DeadNode {
			e.cause = move.Finding{Reason: move.DependencyOnOneNode, Detail: w.Message + ", and seems to run on the failed node", Remedy: "start the driver's controller on a working node"}
		}
		return e
	}
	return e
}

// explainDetachFromDeletedNode words a detach that the driver refuses. Some drivers do that for ever once they cannot find
// the machine, and a restart of the attacher changes nothing. It gives no command: the machine may still run.
func explainDetachFromDeletedNode(f move.Finding, va *storagev1.VolumeAttachment) move.Finding {
	f.Note = "Node " + va.Spec.NodeName + " was deleted"
	f.Remedy = "check the storage system for the driver's error; if the machine is gone for good, remove the finalizer external-attacher/... from VolumeAttachment " + va.Name +
		", as in docs/troubleshooting.md#a-volume-does-not-detach-from-a-node-that-is-off; a machine that still runs could then destroy the data"
	return f
}

// attachmentInTheWay returns the VolumeAttachment that must go before a pod can have a volume, or nil.
func (t *Tracker) attachmentInTheWay(o *outage, pv *v1.PersistentVolume) *storagev1.VolumeAttachment {
	// After a second failure, the volume may still be on another node than that of the outage.
	all := t.attachmentsOf(pv.Name)
	if len(all) == 1 && t.reader.GivesToOneNode(pv) {
		return all[0]
	}
	return t.attachmentOf(pv.Name, o.node)
}

// isAttacherThatStays reports whether a pod runs a csi-attacher in a StatefulSet, which does not replace the pod until
// its machine is known to be off.
func isAttacherThatStays(pod *v1.Pod) bool {
	return move.IsOwnedBy(pod, "StatefulSet") && kube.HasAttacher(pod)
}
