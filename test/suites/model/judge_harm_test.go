package model

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
)

// This file has W10: a fence or a move takes down nothing that the failure had left working. It judges by the state
// of the machines and pods, and excuses only what ha-sidecar cannot have known.

const (
	// visibleWithin is how long a failure may take to show in the API and in the caches.
	visibleWithin = 30 * time.Second
	// fenceEndsWithin is how long a storage fence that has begun may take, with a restart of the sidecar.
	fenceEndsWithin = time.Minute
)

// member is a component of the control plane on one machine.
type member struct {
	node      string
	component component
}

// noteWhatWorks keeps the times by which the checks tell a new failure from an old one.
func (w *world) noteWhatWorks(m *machine) {
	if !m.started || m.cut || w.apiDown {
		m.silentAt = time.Now()
	}
	for name := range m.broken {
		w.brokenAt[[2]string{m.name, name}] = time.Now()
	}
	if !m.on {
		m.lastOff.at, m.lastOff.afterBoot = time.Now(), m.boots
	}
	if m.isSilent() {
		m.unansweredAt = time.Now()
	}
	for c := range w.roles {
		if m.serves(c) {
			w.servedAt[member{m.name, c}] = time.Now()
		}
	}
}

// carriesControlPlane reports whether the control plane works, and would visibly not without a machine.
func (w *world) carriesControlPlane(m *machine) bool {
	return w.hasControlPlane() && !w.controlPlaneWorks(func(other *machine, c component) bool {
		return other != m && time.Since(w.servedAt[member{other.name, c}]) < visibleWithin
	})
}

type interventionKind string

const (
	evicts         interventionKind = "evicts"
	deletesByForce interventionKind = "deletes by force"
	cutsOff        interventionKind = "fences"
	switchesOff    interventionKind = "switches off"
)

// intervention is something that ha-sidecar does to a pod, to a volume that is being written, or to a machine.
type intervention struct {
	kind    interventionKind
	machine *machine
	// workload is "" for a machine, and for a pod without a volume.
	workload string
	// pod is the one that is deleted or loses its volume. It is nil for a machine, and if that pod is gone.
	pod *v1.Pod
}

func (i intervention) String() string {
	return fmt.Sprintf("ha-sidecar %s %q on %s", i.kind, i.workload, i.machine.name)
}

func (w *world) noteIntervention(i intervention) {
	if w.onIntervention != nil {
		w.onIntervention(i)
	}
}

// checkSwitch runs when "off" or "on" is sent.
func (w *world) checkSwitch(a action, m *machine) {
	if a == actionOff {
		w.noteIntervention(intervention{kind: switchesOff, machine: m})
	}
	if m.inMaintenance {
		w.violated("%s %s while a user has drained it for a reboot or a repair", a, m.name)
	}
}

// checkCutOff runs when the storage takes a volume from a running pod.
func (w *world) checkCutOff(m *machine, name string) {
	i := intervention{kind: cutsOff, machine: m, workload: name}
	if pod := w.podOf(name); pod != nil && pod.Spec.NodeName == m.name {
		i.pod = pod
	}
	w.noteIntervention(i)

	healthy := !m.broken.Has(name) && !m.storageLost
	if pod := w.podOf(name); m.mute && w.storage.fencesByUnpublish() {
		// A kubelet that stops no pod loses the volume of a pod that Kubernetes has deleted.
		healthy = healthy && pod != nil && pod.UID == m.runs[name] && pod.DeletionTimestamp == nil
	}
	began := time.Now()
	if at, isDetached := w.detachBeganAt[publication{name, m.name}]; w.detachFence && isDetached {
		began = at // nothing takes that back, however late the attacher is
		healthy = healthy && w.brokenAt[[2]string{m.name, name}].Before(began)
	}
	if healthy && began.After(w.endOfFences(m, m.silentAt.Add(fenceEndsWithin))) {
		w.violated("%s is cut off from its healthy volume %s while its kubelet works", m.name, name)
	}
}

// noteDeletion reports a pod that ha-sidecar deletes or evicts. It records the pod if its containers run and its mount works.
func (w *world) noteDeletion(kind interventionKind, pod *v1.Pod) {
	if pod.Spec.NodeName == "" {
		return
	}

	m := w.machine(pod.Spec.NodeName)
	workload := ""
	if len(pod.Spec.Volumes) > 0 {
		workload = workloadOf(pod)
	}
	w.noteIntervention(intervention{kind: kind, machine: m, workload: workload, pod: pod})

	works := m.runs[workload] == pod.UID && !m.broken.Has(workload)
	if len(pod.Spec.Volumes) == 0 {
		works = m.isBooted() && pod.DeletionTimestamp == nil
	}
	if works && pod.Status.Phase == v1.PodRunning {
		w.stoppedPods = append(w.stoppedPods, pod.Name)
	}
}

// checkDeletionByName runs when Kubernetes deletes the pod that has the name of meant. It can also hit a successor
// without ha-sidecar, if a user or a kubelet has freed the name.
func (w *world) checkDeletionByName(meant *v1.Pod) {
	// No wait can foresee a controller that resumes just as that wait times out (ADR 42).
	if time.Since(w.resumedAt) < gcPeriod {
		return
	}

	if hit := w.pods[meant.Name]; hit.UID != meant.UID && w.forced.Has(meant.UID) {
		w.violated("Kubernetes deletes the successor of pod %s on %s, because ha-sidecar freed its name too early", hit.Name, hit.Spec.NodeName)
	}
}
