package outage

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// startsWithin is the usual time for an attach, a mount and a sandbox. A pod that waits longer counts as down.
	startsWithin = time.Minute
	// maxQuote limits the length of an attach error that status repeats.
	maxQuote = 500
)

// stuck returns the pods that wait to start or cannot stop, whether or not a failure is known.
func (t *Tracker) stuck() (stuck []outage) {
	for _, pod := range slices.Concat(t.unreadyPods(troubled), t.unreadyPods(unscheduled)) {
		// It is normal for a Job to wait until a node has room.
		isQueued := pod.Spec.NodeName == "" && !podstate.IsService(pod)
		if since := podstate.WaitingSince(pod); !since.IsZero() && podstate.OwnerOf(pod).Kind != "" && !isQueued {
			stuck = append(stuck, outage{failure: failure{node: pod.Spec.NodeName, kind: status.Stuck, since: since, before: status.PodStarted}, pod: pod})
		}
	}

	for _, pod := range t.unreadyPods(terminating) {
		if !t.cannotStop(pod) {
			continue
		}

		// A successor that waits for this pod is stuck itself. One that does not wait may be a second writer.
		o := outage{failure: failure{node: pod.Spec.NodeName, kind: status.Stuck, since: move.DeletionTime(pod), before: status.PodStarted}, pod: pod, showsLate: true}
		successors := t.successorsOf(o)
		if len(successors) == 0 || t.runsTwice(o, successors, volume.NodeEvidence{}) {
			stuck = append(stuck, o)
		}
	}
	return stuck
}

// isOrdinaryStart reports whether a pod has not waited for long enough to count as down. Its wait is tracked all the
// same, so that the time does not start again if a successor replaces the pod.
func (o *outage) isOrdinaryStart(now time.Time) bool {
	return o.kind == status.Stuck && now.Sub(o.since) < startsWithin && !podstate.IsOverdueToStop(o.pod, now)
}

func (t *Tracker) cannotStop(pod *v1.Pod) bool {
	return podstate.IsOverdueToStop(pod, t.cfg.Clock.Now())
}

// explainStart reports what a scheduled pod waits for.
func (t *Tracker) explainStart(pod *v1.Pod) explanation {
	node := pod.Spec.NodeName
	e := explanation{step: status.Starting, since: podstate.WaitingSince(pod)}
	if e.since.IsZero() {
		// The pod has started, and only its readiness is missing.
		return e.because(move.StepStarting, "the successor on node "+node+" is not Ready yet")
	}

	for _, pv := range t.reader.VolumesOf(pod) {
		if _, attaches := t.reader.DriverOf(pv); !attaches {
			continue
		}
		va := t.attachmentOf(pv.Name, node)
		if va != nil && va.Status.Attached && va.DeletionTimestamp == nil {
			continue
		}

		if others := t.attachmentsOf(pv.Name); va == nil && len(others) > 0 && t.reader.GivesToOneNode(pv) {
			e.why = t.explainOtherAttachment(pod, others[0])
			return e
		}

		e = e.because(move.AwaitingAttach, fmt.Sprintf("the pod waits for PersistentVolume %s to be attached to node %s", pv.Name, node))
		if va != nil && va.Status.AttachError != nil {
			e.lastError = text.Truncate(va.Status.AttachError.Message, maxQuote)
			e.why.Remedy = "the driver has answered with this error, so read its log, and check the storage system and its settings for node " + node
		}
		return e
	}

	// A working kubelet reports a pod at once, even before its volumes are attached.
	if len(pod.Status.ContainerStatuses) == 0 {
		return e.because(move.AwaitingKubelet, "the kubelet of node "+node+" has not begun to start the pod")
	}
	if !move.WaitsForMounts(pod) {
		return e.because(move.CannotStart, "the pod has its volumes, and waits for an image or for node "+node+" to start a container")
	}
	return e.because(move.CannotStart, "the pod waits for a mount, its sandbox or its image on node "+node)
}

// explainOtherAttachment explains a pod whose volume is attached to another node.
func (t *Tracker) explainOtherAttachment(pod *v1.Pod, va *storagev1.VolumeAttachment) move.Finding {
	f := explainDetach(va).why
	f.Reason = move.AwaitingAttach
	if len(t.holdersOfVolumes(pod)) > 0 {
		f.Detail = "another pod works with the volume on node " + va.Spec.NodeName + ", and only one node can have it"
		f.Remedy = "give each pod a claim of its own; for the update of a Deployment, use the strategy Recreate"
	}
	return f
}

// explainStop reports why a pod that has ended, or should have, has no successor.
func (t *Tracker) explainStop(o *outage) explanation {
	e := explanation{step: status.Deleting}
	switch pod := o.pod; {
	case t.isKeptByFinalizers(o):
		e.final = true
		return e.because(move.Finalizers, "the old pod has no successor, and is kept by its finalizers "+text.Names(pod.Finalizers))
	case t.IsUp(pod.Spec.NodeName) && t.cannotStop(pod):
		e.since = podstate.StoppedAt(pod)
		return e.because(move.AwaitingKubelet, "the pod's grace period is over, and the kubelet of node "+o.node+" has not stopped it")
	case pod.DeletionTimestamp == nil:
		e.failing = true
		return e.because(move.NoSuccessor, "the pod has ended, and "+podstate.DescribeOwner(pod)+" has created no successor")
	}
	return e.because(move.StepDeleting, "the old pod is still there, and has no successor")
}

// isKeptByFinalizers reports whether the controllers of a deleted pod's finalizers have had their time.
func (t *Tracker) isKeptByFinalizers(o *outage) bool {
	if !move.IsForced(o.pod) || len(o.pod.Finalizers) == 0 {
		return false
	}

	// A dead node reports the end of its containers only when it is back, long after they have stopped.
	if o.kind == status.DeadNode {
		return t.cfg.Clock.Since(o.pod.DeletionTimestamp.Time) >= move.StopsWithin
	}
	return t.cannotStop(o.pod)
}
