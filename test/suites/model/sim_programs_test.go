package model

import (
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// ownFault is what is wrong with the pods of a workload on any node.
type ownFault int

const (
	// failsReadiness is a pod that runs, and is never Ready.
	failsReadiness ownFault = iota + 1
	// crashLoops is a pod whose container exits as soon as it has started.
	crashLoops
	// lacksSecret is a pod that mounts a Secret which does not exist, and so never starts.
	lacksSecret
)

// passingFault is how an ownFault ends.
type passingFault struct{ endsWithItsPod bool }

// giveOwnFault also changes the workload's current pod, if that runs. A missing Secret affects only later pods.
func (w *world) giveOwnFault(workload string, f ownFault) {
	w.ownFaults[workload] = f
	if pod := w.podOf(workload); pod != nil && pod.Status.Phase == v1.PodRunning {
		w.editPod(pod.Name, func(pod *v1.Pod) {
			if w.startContainers(pod); f == failsReadiness { // The pod looks as if it had never been Ready.
				for i := range pod.Status.Conditions {
					pod.Status.Conditions[i].LastTransitionTime = ptr.Deref(pod.Status.StartTime, pod.CreationTimestamp)
				}
			}
		})
	}
}

// startContainers gives a pod the status that it has once its volumes are mounted.
func (w *world) startContainers(pod *v1.Pod) {
	// A new container is not Ready until its probe has passed, whatever the one before it saw.
	delete(w.hadQuorumAt, pod.Name)
	setRunning(pod, w.passesProbe(pod))

	if w.ownFaults[workloadOf(pod)] == crashLoops {
		setCrashed(pod)
	}
}

// passesProbe reports whether the readiness probe of a running pod would pass now.
func (w *world) passesProbe(pod *v1.Pod) bool {
	f := w.ownFaults[workloadOf(pod)]
	return f != failsReadiness && f != crashLoops && w.hasQuorum(pod)
}

// crashOneReplica lets the current pod of a workload crash. Its successor works, as the other replicas do.
func (w *world) crashOneReplica(workload string) {
	w.giveOwnFault(workload, crashLoops)
	w.passingFaults[workload] = passingFault{endsWithItsPod: true}
}

// turnUnready lets the probe of a workload fail from now on. Unlike after giveOwnFault, its pod shows when that began.
func (w *world) turnUnready(workload string) {
	w.logf("the program of %s is no longer Ready", workload)
	w.ownFaults[workload] = failsReadiness
	w.passingFaults[workload] = passingFault{}
	w.probeAgain(workload)
}

// endOwnFault lets the probe of a workload pass again.
func (w *world) endOwnFault(workload string) {
	w.logf("the program of %s has recovered", workload)
	delete(w.ownFaults, workload)
	delete(w.passingFaults, workload)
	w.probeAgain(workload)
}

// probeAgain has the kubelet report the result of a workload's probe at its next step.
func (w *world) probeAgain(workload string) {
	if pod := w.podOf(workload); pod != nil && pod.Status.Phase == v1.PodRunning {
		w.machine(pod.Spec.NodeName).staleProbes.Insert(pod.UID)
	}
}

func setCrashed(pod *v1.Pod) {
	c := &pod.Status.ContainerStatuses[0]
	c.RestartCount++
	c.State = v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	c.LastTerminationState.Terminated = &v1.ContainerStateTerminated{ExitCode: 1, StartedAt: metav1.Now(), FinishedAt: metav1.Now()}
}

// runContainers reports the state of a pod that has started.
func (w *world) runContainers(m *machine, pod *v1.Pod) {
	w.restoreReady(pod)
	w.repeatProbe(m, pod)
	w.probePeers(w.pods[pod.Name])
	if !w.nodeMonitor {
		w.reportVolumeHealth(m, pod)
	}
	if w.ownFaults[workloadOf(pod)] == crashLoops && len(pod.Status.ContainerStatuses) > 0 && w.isDue(time.Minute) {
		w.editPod(pod.Name, setCrashed)
	}
}

// failSecretMount is a kubelet that does not find a pod's Secret.
func (w *world) failSecretMount(pod *v1.Pod) {
	const message = `MountVolume.SetUp failed for volume "credentials" : secret "credentials" not found`

	if podCondition(pod, v1.ContainersReady).Status != v1.ConditionFalse {
		w.editPod(pod.Name, setWaiting)
	}

	event := fakeapi.Get[v1.Event](w.api, pod.Namespace, w.kubeletEventName(pod, message))
	if event == nil || time.Since(event.FirstTimestamp.Time) >= mountRetryAfter(event.Count) {
		w.recordKubeletEvent(pod, "FailedMount", message)
	}
}
