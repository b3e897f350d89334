package model

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has nodes that renew their Lease, and yet run no pod properly. It follows the kubelet's SyncPod and its
// package pleg. A reboot cures each of these faults.

const (
	// syncRetryAfter is the kubelet's pause after it has failed to start a pod: 10 s, and up to 5 s of jitter.
	syncRetryAfter = 12 * time.Second
	// relistThreshold is how long the kubelet may take to list its containers before it reports Ready=False.
	relistThreshold = 3 * time.Minute
	// hungRelistTakes is the time of two calls to the container runtime that time out.
	hungRelistTakes = 4 * time.Minute
)

// startError is the event with which a kubelet reports that it cannot start a pod. The zero value is no error.
type startError struct{ reason, message string }

// failCgroups lets a node stay Ready, while each new pod stays in ContainerCreating. The running pods go on.
func failCgroups(m *machine) {
	m.startError = startError{
		reason:  "FailedCreatePodContainer",
		message: "unable to ensure pod container exists: failed to create container for [kubepods besteffort]: mkdir /sys/fs/cgroup/kubepods/besteffort: cannot allocate memory",
	}
}

// failSandboxes is like failCgroups, but the error comes from the container runtime.
func failSandboxes(m *machine) {
	m.startError = startError{
		reason:  "FailedCreatePodSandBox",
		message: "Failed to create pod sandbox: rpc error: code = Unknown desc = failed to create containerd task: unable to apply cgroup configuration: no space left on device",
	}
}

// stallKubelet lets a node stay Ready, while its kubelet neither starts nor stops a pod, and reports nothing about it.
func stallKubelet(m *machine) { m.mute = true }

// hangRuntime freezes the containers of a machine, so that its pods fail their readiness probes. The kubelet neither
// starts nor stops a pod. Its node is Ready for three minutes, then not Ready for one, and so on.
func hangRuntime(m *machine) { m.runtimeHungAt = time.Now() }

func (m *machine) runtimeHangs() bool { return !m.runtimeHungAt.IsZero() }

// relistIsOverdue reports whether the kubelet has waited too long for the list of its containers.
func (m *machine) relistIsOverdue() bool {
	return m.runtimeHangs() && time.Since(m.runtimeHungAt)%hungRelistTakes >= relistThreshold
}

// readiness is the condition Ready as a machine's kubelet reports it.
func (m *machine) readiness() v1.NodeCondition {
	condition := ready(conditionOf(!m.notReady))[0]
	condition.Message = m.notReadyMessage
	if m.relistIsOverdue() {
		condition.Status = v1.ConditionFalse
		condition.Reason = "KubeletNotReady"
		condition.Message = fmt.Sprintf("PLEG is not healthy: pleg was last seen active %v ago; threshold is %[1]v", relistThreshold)
	}
	return condition
}

// restartOnSameNode is an ordinary restart of a workload's pod, whose successor is scheduled to the same node. The old
// pod is gone at once, so a fault that begins in the same second meets only the new one.
func (w *world) restartOnSameNode(workload string) {
	old := w.podOf(workload)
	m := w.machine(old.Spec.NodeName)
	w.logf("pod %s restarts on %s", old.Name, m.name)

	delete(m.runs, workload)
	w.editPod(old.Name, func(pod *v1.Pod) {
		terminate(pod)
		setStopped(pod)
	})
	w.forceDelete(old.Name)

	pod := w.templateOf(workload).DeepCopy()
	pod.Spec.NodeName = m.name
	pod.CreationTimestamp = metav1.Now()
	if pod.GenerateName != "" {
		pod.Name = fmt.Sprint(pod.GenerateName, w.steps)
	}
	setScheduled(pod)
	w.api.Add(pod)
	w.readChanges()
}

// failStart is a kubelet that cannot create a pod's cgroup or sandbox. It mounts the volume all the same.
func (w *world) failStart(m *machine, pod *v1.Pod) {
	if podCondition(pod, v1.PodReadyToStartContainers).Status != v1.ConditionFalse {
		w.editPod(pod.Name, setWaiting)
	}

	// With a failure on record, the kubelet reports the start of the pod once the fault is over.
	if name := workloadOf(pod); m.mounts[name] == nil {
		m.mounts[name] = &mount{wanted: true, publishedAt: time.Now(), failures: 1}
		w.reportVolumesInUse(m)
	}

	event := fakeapi.Get[v1.Event](w.api, pod.Namespace, w.kubeletEventName(pod, m.startError.message))
	if event == nil || time.Since(event.LastTimestamp.Time) >= syncRetryAfter {
		w.recordKubeletEvent(pod, m.startError.reason, m.startError.message)
	}
}

// failProbes reports the running pods of a machine as not Ready. Their containers still count as running.
func (w *world) failProbes(m *machine) {
	for _, pod := range w.podsOn(m.name) {
		w.correctMark(pod)

		runs := m.runs[workloadOf(pod)] == pod.UID
		if runs && podCondition(pod, v1.ContainersReady).Status == v1.ConditionTrue {
			m.staleProbes.Insert(pod.UID)
			w.editPod(pod.Name, func(pod *v1.Pod) { setProbeResult(pod, false) })
		}
	}
}

// repeatProbe ends the effect of failProbes or probeAgain on a pod.
func (w *world) repeatProbe(m *machine, pod *v1.Pod) {
	if m.staleProbes.Has(pod.UID) {
		m.staleProbes.Delete(pod.UID)
		w.editPod(pod.Name, func(pod *v1.Pod) { setProbeResult(pod, w.passesProbe(pod)) })
	}
}

func setProbeResult(pod *v1.Pod, passes bool) {
	pod.Status.ContainerStatuses[0].Ready = passes
	setCondition(pod, v1.PodCondition{Type: v1.ContainersReady, Status: conditionOf(passes)})
	setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: conditionOf(passes)})
}
