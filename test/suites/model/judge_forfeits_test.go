package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has what W14 and W15 share: the pods whose deletion is itself a loss, and what excuses that loss.

const (
	// A Job or an ephemeral volume goes with a machine that the history has switched off, or that ha-sidecar has
	// switched off for a pod that it may move.
	offByTheHistory  exemption = "jobOrVolume/offByTheHistory"
	offForANeighbour exemption = "jobOrVolume/offForANeighbour"
	// scratchVolumeMoves is for a scratch volume whose pod leaves a failed node for the sake of its lasting claim.
	scratchVolumeMoves exemption = "scratchVolumeGoesWithItsMove"
)

// isLeftToKubernetes reports whether a pod belongs to a Job or a pipeline, or has an ephemeral volume and no lasting claim.
func isLeftToKubernetes(pod *v1.Pod) bool {
	return len(pod.Spec.Volumes) > 0 && (runsToCompletion(pod) || hasEphemeralVolume(pod))
}

func hasOptedOut(pod *v1.Pod) bool { return pod.Labels[volume.ScopeKey] == "disabled" }

// isAlive reports whether a pod exists, and has neither ended nor been deleted. It may be nil.
func isAlive(pod *v1.Pod) bool {
	return pod != nil && pod.DeletionTimestamp == nil && !kube.Finished(pod)
}

// forfeit is the end of a pod that takes a Job, a volume or its own data along.
type forfeit struct {
	pod *v1.Pod
	// excuse is "" if there is none.
	excuse exemption
}

// forfeits follows such pods. The world's lock guards it.
type forfeits struct {
	w *world
	// alive has those of the last second, by name.
	alive map[string]*v1.Pod
	// switchedOff has the excuse of each boot that ha-sidecar has ended.
	switchedOff map[boot]exemption
	// failingSince has when each mount that is broken broke.
	failingSince map[publication]time.Time
}

// boot is one run of a machine.
type boot struct {
	machine *machine
	number  int
}

func newForfeits(w *world) *forfeits {
	return &forfeits{w: w, alive: map[string]*v1.Pod{}, switchedOff: map[boot]exemption{}, failingSince: map[publication]time.Time{}}
}

// collect returns the pods that were deleted or have failed since its last call. It must run each second.
//
// The deletion counts, and not the removal that follows: Kubernetes alone never removes the pod of a dead node, but
// no pod will use its ephemeral volume again.
func (f *forfeits) collect() (lost []forfeit) {
	f.noteBrokenMounts()

	for _, name := range slices.Sorted(maps.Keys(f.alive)) {
		last, pod := f.alive[name], f.w.pods[name]
		isSame := pod != nil && pod.UID == last.UID
		if isSame && isAlive(pod) {
			continue
		}

		delete(f.alive, name)
		if !isSame || pod.Status.Phase != v1.PodSucceeded {
			lost = append(lost, forfeit{last, f.excuseFor(last)})
		}
	}

	for name, pod := range f.w.pods {
		hasSomethingToLose := isLeftToKubernetes(pod) || usesScratchVolume(pod) || hasOptedOut(pod)
		if hasSomethingToLose && isAlive(pod) && pod.Spec.NodeName != "" {
			f.alive[name] = pod
		}
	}
	return lost
}

func (f *forfeits) noteBrokenMounts() {
	since := map[publication]time.Time{}
	for _, m := range f.w.machines {
		for workload := range m.broken {
			mount := publication{workload, m.name}
			since[mount] = time.Now()
			if earlier, lasts := f.failingSince[mount]; lasts {
				since[mount] = earlier
			}
		}
	}
	f.failingSince = since
}

// excuseFor returns why a pod's machine is off, or "". The excuse lasts until a minute after the machine's boot, since
// the deletions that have begun still land. A reboot is no excuse, because its machine never reads off.
func (f *forfeits) excuseFor(pod *v1.Pod) exemption {
	m := f.w.machine(pod.Spec.NodeName)
	if hasOptedOut(pod) || m.lastOff.at.IsZero() || time.Since(m.lastOff.at) > m.bootTime+fenceEndsWithin {
		return ""
	}

	if excuse, byHASidecar := f.switchedOff[boot{m, m.lastOff.afterBoot}]; byHASidecar {
		return excuse
	}
	return offByTheHistory
}

// objectTo returns why an intervention destroys what Kubernetes has kept so far, or "". It must see each one.
func (f *forfeits) objectTo(i intervention) string {
	switch {
	case i.kind == switchesOff:
		return f.objectToOff(i.machine)
	case !isAlive(i.pod):
		return ""
	case hasOptedOut(i.pod):
		return fmt.Sprintf("%s, whose pod %s has opted out", i, i.pod.Name)
	case isLeftToKubernetes(i.pod) && f.excuseFor(i.pod) == "":
		return fmt.Sprintf("%s before Kubernetes has deleted that pod, although its machine is on", i)
	case usesScratchVolume(i.pod) && i.kind == evicts && f.wouldBeFirstTrial(i):
		return fmt.Sprintf("%s as the first trial, although that pod has a scratch volume", i)
	}
	return ""
}

func (f *forfeits) objectToOff(m *machine) string {
	if !m.on {
		return ""
	}

	f.switchedOff[boot{m, m.boots}] = ""
	if f.w.hasVolumeToFree(m) {
		f.switchedOff[boot{m, m.boots}] = offForANeighbour
		return ""
	}

	for _, pod := range f.w.podsOn(m.name) {
		if isAlive(pod) && isLeftToKubernetes(pod) {
			return fmt.Sprintf("ha-sidecar switches off %s with pod %s, although no other pod has to leave it", m.name, pod.Name)
		}
	}
	return ""
}

// hasVolumeToFree reports whether a machine has a pod or an attachment that ha-sidecar may fence: one with a lasting
// claim, or one that Kubernetes has deleted.
func (w *world) hasVolumeToFree(m *machine) bool {
	for _, pod := range w.podsOn(m.name) {
		if len(pod.Spec.Volumes) > 0 && !kube.Finished(pod) && (!isLeftToKubernetes(pod) || pod.DeletionTimestamp != nil) {
			return true
		}
	}

	return slices.ContainsFunc(w.workloads, func(template *v1.Pod) bool {
		attachment, pod := w.attachments[template.Name], w.podOf(template.Name)
		isKept := isLeftToKubernetes(template) && isAlive(pod) && pod.Spec.NodeName == m.name
		return attachment != nil && attachment.Spec.NodeName == m.name && attachment.DeletionTimestamp == nil && !isKept
	})
}

// wouldBeFirstTrial reports whether nothing shows that a pod would be better off elsewhere: its StorageClass works on
// no node, and has visibly failed on another one too. After a trial that has succeeded, it would work somewhere.
func (f *forfeits) wouldBeFirstTrial(i intervention) bool {
	failsElsewhere := false
	for _, template := range f.w.workloads {
		name := template.Name
		if f.w.classOf(name) != f.w.classOf(i.workload) {
			continue
		}
		if f.w.runsWell(name) {
			return false
		}

		for _, m := range f.w.writersOf(name) {
			since, fails := f.failingSince[publication{name, m.name}]
			failsElsewhere = failsElsewhere || m != i.machine && m.responds() && fails && time.Since(since) >= visibleWithin
		}
	}
	return failsElsewhere
}
