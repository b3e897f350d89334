package health

import (
	"context"
	"errors"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The node monitor checks only mounted volumes, so a pod's events about failed attaches and mounts count as a report of
// their own. It shows the pod as down. Whether the pod also moves is for the planner to decide.

// reasonMountFails is the reason of the condition made from those events.
const reasonMountFails = "MountFails"

// mountWait is a pod on a node where its volume may fail.
type mountWait struct {
	pod types.NamespacedName
	uid types.UID
	// pv is the PersistentVolume, and key its volume on the pod's node.
	pv  string
	key volume.Key
}

// origin is distinct for each volume of a pod.
func (w mountWait) origin() origin {
	return origin{source: volume.SourceMount, object: string(w.uid) + "/" + w.pv}
}

// mountReport is the current state of a pod's mount.
type mountReport struct {
	wait     mountWait
	readings []volume.Reading
}

// checkMounts checks the pods that wait for a volume, and keeps the annotations of the PersistentVolumes that list the
// nodes on which they have failed.
func (m *Monitor) checkMounts(ctx context.Context) error {
	pvs, _ := m.listers.pvs.List(labels.Everything()) // listers do not fail
	fenced := m.fencedNodes()
	unproven := m.unprovenNodes(pvs)
	m.addLostEntries(fenced, pvs)

	suspects := map[volume.Handle][]string{}
	waiting := m.nodesWithWaitingPods()
	for _, s := range m.Statuses() {
		if s.Source == volume.SourceMount || s.MountFails {
			waiting[s.Key.Handle] = append(waiting[s.Key.Handle], s.Key.Node) // to see the mount succeed
		}
		if hasLeftAfterFailing(s) {
			suspects[s.Key.Handle] = append(suspects[s.Key.Handle], s.Key.Node)
		}
	}

	var errs []error
	reads := mountReads{}
	for _, pv := range pvs {
		handle := boundHandle(m.cfg.Drivers, pv)
		failed := slices.Concat(volume.ListedNodes(pv, AnnotationFailedNodes), volume.ListedNodes(pv, volume.AnnotationUnmountableOn), suspects[handle])
		others := slices.Concat(waiting[handle], volume.ListedNodes(pv, volume.AnnotationMountFailedOn))
		nothingToCheck := handle == "" || len(failed)+len(others)+len(unproven[handle])+len(fenced[handle]) == 0
		if nothingToCheck || m.hasSidecar(handle) {
			continue
		}

		stillFailed, err := m.checkMountsOf(ctx, reads, pv, sets.New(failed...), unproven[handle], others)
		errs = append(errs, err, m.writeNodes(ctx, pv, AnnotationFailedNodes, stillFailed.Insert(fenced[handle]...)))
	}
	return errors.Join(errs...)
}

// nodesWithWaitingPods returns, by volume, the nodes on which a pod is old enough for its mount to count as failing.
func (m *Monitor) nodesWithWaitingPods() map[volume.Handle][]string {
	byVolume := map[volume.Handle][]string{}
	pods, _ := m.listers.pods.List(labels.Everything()) // listers do not fail
	for _, pod := range pods {
		if pod.Spec.NodeName == "" || !move.WaitsForMounts(pod) || m.cfg.Clock.Since(pod.CreationTimestamp.Time) < mountFailureFactor*m.cfg.ConfirmAfter {
			continue
		}

		for name := range kube.ClaimNames(pod) {
			pv, _ := volumeOfPod(pod, name, &m.listers)
			handle := handleOf(m.cfg.Drivers, pv)
			byVolume[handle] = append(byVolume[handle], pod.Spec.NodeName)
		}
	}
	return byVolume
}

// hasLeftAfterFailing reports whether a status shows that its volume has failed on its node, and has left it. A failed
// mount does not count: any tenant can cause one, and so does storage that is late.
func hasLeftAfterFailing(s Status) bool {
	return s.Source != volume.SourceMount && s.Suspect() && s.Confirmed
}

// checkMountsOf checks the mounts of a volume, and returns the nodes on which it now counts as failed. It looks at three
// kinds of node: those on which it has failed before, those that unprovenNodes returns, and others on which a pod waits.
// It maintains volume.AnnotationUnmountableOn and volume.AnnotationMountFailedOn.
func (m *Monitor) checkMountsOf(ctx context.Context, reads mountReads, pv *v1.PersistentVolume, failed sets.Set[string], unproven, others []string) (sets.Set[string], error) {
	var errs []error
	before := volume.ListedNodes(pv, volume.AnnotationUnmountableOn)
	unmountable := sets.New[string]()
	tried := m.nodesTried(pv)
	afterFailover := failed.Clone().Insert(unproven...)

	for node := range afterFailover.Clone().Insert(others...) {
		done, fails, err := m.checkMountsOnNode(ctx, reads, pv, volume.Key{Handle: handleOf(m.cfg.Drivers, pv), Node: node})
		errs = append(errs, err)
		if fails {
			tried.Insert(node)
		}

		// A mount can fail for many reasons. Only after a failover does it count against the node.
		if !afterFailover.Has(node) {
			continue
		}

		switch {
		case done:
			failed.Delete(node)
		case fails, slices.Contains(before, node):
			failed.Insert(node)

			// If another volume of that storage works there, the storage does not block the node.
			if !m.usesStorageOf(pv, node) {
				unmountable.Insert(node)
			}
		}
	}

	errs = append(errs, m.writeNodes(ctx, pv, volume.AnnotationUnmountableOn, unmountable), m.writeNodes(ctx, pv, volume.AnnotationMountFailedOn, tried))
	for node := range unmountable.Delete(before...) {
		m.reportUnmountable(pv, node)
	}
	return failed, errors.Join(errs...)
}

// nodesTried returns what stays of volume.AnnotationMountFailedOn. The list outlasts the hold, so that a new leader knows
// the cause of that hold.
func (m *Monitor) nodesTried(pv *v1.PersistentVolume) sets.Set[string] {
	tried := volume.ListedNodes(pv, volume.AnnotationMountFailedOn)
	var pods []*v1.Pod
	if claim := pv.Spec.ClaimRef; claim != nil { // podsUsing is only for the event loop
		pods = slices.DeleteFunc(m.listers.podsByClaim(claim.Namespace+"/"+claim.Name), kube.Finished)
	}

	isHeld := func(name string) bool {
		node, _ := m.listers.nodes.Get(name) // nil if it is missing
		return hold.ListsPV(node, m.cfg.Drivers.Name(), pv.Name)
	}
	if len(pods) == 0 || slices.ContainsFunc(pods, move.WaitsForMounts) || slices.ContainsFunc(tried, isHeld) {
		return sets.New(tried...)
	}
	return sets.New[string]()
}

// checkMountsOnNode checks the pods that use a volume on a node. done is true if the
// node is gone, or the volume is mounted and healthy there again. fails is true if a mount counts as failing.
func (m *Monitor) checkMountsOnNode(ctx context.Context, reads mountReads, pv *v1.PersistentVolume, key volume.Key) (done, fails bool, err error) {
	if _, err := m.listers.nodes.Get(key.Node); apierrors.IsNotFound(err) {
		return true, false, nil
	}

	claim := pv.Spec.ClaimRef
	if claim == nil {
		return false, false, nil
	}

	var errs []error
	for _, pod := range m.listers.podsByClaim(claim.Namespace + "/" + claim.Name) {
		leaving := kube.Finished(pod) || pod.DeletionTimestamp != nil
		if pod.Spec.NodeName != key.Node || leaving {
			continue
		}

		if !move.WaitsForMounts(pod) && m.Recovered(key.Handle, key.Node) {
			done = true
			continue
		}

		w := mountWait{pod: types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}, uid: pod.UID, pv: pv.Name, key: key}
		readings, err := m.readMountOnce(ctx, reads, pod, w)
		if err != nil {
			errs = append(errs, err)
			continue
		}

		fails = fails || isFailing(readings)
		select {
		case m.mounts <- mountReport{wait: w, readings: readings}:
		case <-ctx.Done():
			return false, false, nil
		}
	}
	return done, fails, errors.Join(errs...)
}

// volumesMounted reports whether all volumes of a pod are mounted. The kubelet creates the sandbox and
// pulls images only after that.
func volumesMounted(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodRunning || kube.ConditionOf(pod, v1.PodReadyToStartContainers).Status == v1.ConditionTrue
}

// attachError returns the error of the volume's attachment to the pod's node, if any. Once the volume is attached, the
// kubelet may be checking its filesystem, and the earlier errors must not get the pod evicted.
func (m *Monitor) attachError(w mountWait) *storagev1.VolumeError {
	for _, va := range m.listers.vasByVolume(w.pv) {
		if va.Spec.NodeName == w.key.Node && !va.Status.Attached && va.Status.AttachError != nil {
			return va.Status.AttachError
		}
	}
	return nil
}

// handleMountReport passes a report to the tracker. A successful mount matters only after a failure.
func (m *Monitor) handleMountReport(r mountReport) {
	o := r.wait.origin()

	if pod, err := m.listers.pods.Pods(r.wait.pod.Namespace).Get(r.wait.pod.Name); err != nil || pod.UID != r.wait.uid {
		return // The pod's deletion may already have been handled.
	}
	if _, known := m.mountWaits[o]; !known && !isFailing(r.readings) {
		return
	}

	m.mountWaits[o] = r.wait
	m.tracker.observeObject(o, r.readings, m.cfg.Clock.Now())
}

func isFailing(readings []volume.Reading) bool {
	return slices.ContainsFunc(readings, func(r volume.Reading) bool { return !r.Healthy() })
}

// endMounts ends the mount reports of a pod that has its volumes, was deleted (nil), was recreated or has finished.
func (m *Monitor) endMounts(name types.NamespacedName, pod *v1.Pod, now time.Time) {
	for o, w := range m.mountWaits {
		if w.pod != name {
			continue
		}

		switch {
		case hasEnded(w.uid, pod):
			m.tracker.objectGone(o, now)
			delete(m.mountWaits, o)
		case !move.WaitsForMounts(pod):
			// Otherwise a pod that works would count as down until the next check of the mounts.
			mounted := volume.Reading{Key: w.key, Source: volume.SourceMount, Started: now}
			m.tracker.observeObject(o, []volume.Reading{mounted}, now)
		}
	}
}
