package model

import (
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the workloads for which an eviction is not free: Jobs, steps of pipelines, pods with a generic
// ephemeral volume, and StatefulSets whose pods need their peers. A name that begins with "db-" gives a volume of blockDriver.

// fragileWorkloads is the part of the world that this file keeps.
type fragileWorkloads struct {
	jobs []*job
	// peerSets has the names of the pods of each StatefulSet that needs a quorum.
	peerSets [][]string
	// hadQuorumAt has when each of those pods last saw a quorum.
	hadQuorumAt map[string]time.Time
	// probeFailsAfter is how long those pods stay Ready after the loss of their quorum.
	probeFailsAfter time.Duration
	// scratchVolumes has the pod for which each scratch volume was made, by the name of the volume.
	scratchVolumes map[string]*v1.Pod

	// failedJobs has the Jobs that have lost their pod.
	failedJobs []string
	// deletedVolumes has the name of a workload once for each ephemeral volume that it has lost.
	deletedVolumes []string
}

func newFragileWorkloads() fragileWorkloads {
	return fragileWorkloads{hadQuorumAt: map[string]time.Time{}, probeFailsAfter: defaultProbeFailsAfter, scratchVolumes: map[string]*v1.Pod{}}
}

// job is a Job with backoffLimit: 0, or a step of a pipeline.
type job struct {
	name string
	// left is how long its pod has yet to run.
	left time.Duration
}

// addJob adds a Job with a claim, whose pod succeeds once it has run for so long. The Job fails if that pod is deleted.
func (w *world) addJob(name, node string, runsFor time.Duration) {
	w.addRun(batchJob, name, node, runsFor)
}

// These own pods that run to their end. Like such a Job, a step of a pipeline fails if its pod is deleted.
var (
	batchJob      = batchv1.SchemeGroupVersion.WithKind("Job")
	tektonTaskRun = schema.GroupVersionKind{Group: "tekton.dev", Version: "v1", Kind: "TaskRun"}
	argoWorkflow  = schema.GroupVersionKind{Group: "argoproj.io", Version: "v1alpha1", Kind: "Workflow"}
)

// addRun is addJob for any kind of owner.
func (w *world) addRun(owner schema.GroupVersionKind, name, node string, runsFor time.Duration) {
	template := newPodWithClaim(name, node, owner.Kind, name)
	template.Namespace = w.workloadNamespace
	template.GenerateName = name + "-"
	template.OwnerReferences[0].APIVersion = owner.GroupVersion().String()
	template.Spec.RestartPolicy = v1.RestartPolicyNever
	w.workloads = append(w.workloads, template)
	w.jobs = append(w.jobs, &job{name: name, left: runsFor})

	pod := template.DeepCopy()
	pod.Name += "-first"
	w.addClaim(name, driverOf(name), v1.ReadWriteOnce)
	w.api.Add(pod)
	w.readChanges()
}

// runJobs is the Job controller. With the default podReplacementPolicy, a pod that is being deleted counts as failed.
func (w *world) runJobs() {
	for _, j := range w.jobs {
		if w.unwanted[j.name] {
			continue
		}

		switch pod := w.podOf(j.name); {
		case pod == nil:
			w.logf("Job %s has failed", j.name)
			w.failedJobs = append(w.failedJobs, j.name)
			w.unwanted[j.name] = true
		case !w.runsWell(j.name):
		case j.left > 0:
			j.left -= time.Second
		default:
			w.logf("Job %s is complete", j.name)
			w.endPod(pod.Name, v1.PodSucceeded)
			w.unwanted[j.name] = true
		}
	}
}

func runsToCompletion(pod *v1.Pod) bool { return pod.Spec.RestartPolicy == v1.RestartPolicyNever }

func (w *world) endPod(name string, phase v1.PodPhase) {
	w.editPod(name, func(pod *v1.Pod) {
		setWaiting(pod)
		setStopped(pod)
		pod.Status.Phase = phase
	})
}

// addEphemeralUser adds a StatefulSet of one pod with a generic ephemeral volume.
func (w *world) addEphemeralUser(name, node string) {
	claim := &v1.PersistentVolumeClaimTemplate{Spec: v1.PersistentVolumeClaimSpec{AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}}}
	pod := newPodWithClaim(name, node, "StatefulSet", name)
	pod.Spec.Volumes[0].VolumeSource = v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{VolumeClaimTemplate: claim}}

	w.addStatefulSet(name, driverOf(name), pod)
	w.syncEphemeralVolume(pod)
}

func hasEphemeralVolume(pod *v1.Pod) bool { return pod.Spec.Volumes[0].Ephemeral != nil }

// syncEphemeralVolume provisions a claim for a new pod, and deletes the claim and the volume of a pod that is gone.
func (w *world) syncEphemeralVolume(template *v1.Pod) {
	if !hasEphemeralVolume(template) {
		return
	}

	w.readChanges()
	name := template.Name
	claimName := name + "-" + template.Spec.Volumes[0].Name
	pod := w.pods[name]
	hasClaim := fakeapi.Get[v1.PersistentVolumeClaim](w.api, template.Namespace, claimName) != nil

	switch {
	case pod != nil && !hasClaim:
		owner := metav1.NewControllerRef(pod, v1.SchemeGroupVersion.WithKind("Pod"))
		claim := metav1.ObjectMeta{Namespace: pod.Namespace, Name: claimName, UID: "claim-" + pod.UID, OwnerReferences: []metav1.OwnerReference{*owner}}
		w.addBoundClaim(claim, name, driverOf(name), v1.ReadWriteOnce)
	case pod != nil:
	case hasClaim:
		w.logf("the ephemeral volume of %s is deleted", name)
		w.deletedVolumes = append(w.deletedVolumes, name)
		fakeapi.Delete[v1.PersistentVolumeClaim](w.api, template.Namespace, claimName)
	case w.attachments[name] == nil && w.hasOldEphemeralVolume(template):
		fakeapi.Delete[v1.PersistentVolume](w.api, "", name)
	}
}

// hasOldEphemeralVolume reports whether the volume of a deleted pod still exists. The model names each volume after
// its workload, so the successor waits for that name. A real one would not have to.
func (w *world) hasOldEphemeralVolume(template *v1.Pod) bool {
	return hasEphemeralVolume(template) && w.pods[template.Name] == nil && fakeapi.Get[v1.PersistentVolume](w.api, "", template.Name) != nil
}

// addPeers adds an OrderedReady StatefulSet whose pods are Ready only while more than half of them run. If it loses
// all its pods, it never gets beyond the first. Its name must begin with "db-".
func (w *world) addPeers(set string, nodes ...string) {
	var names []string
	for ordinal := range nodes {
		names = append(names, fmt.Sprint(set, "-", ordinal))
	}

	w.peerSets = append(w.peerSets, names)
	w.addReplicas(set, nodes...)
}

// peersOf returns the pods of a workload's StatefulSet if that needs a quorum, and otherwise nil.
func (w *world) peersOf(workload string) []string {
	for _, names := range w.peerSets {
		if slices.Contains(names, workload) {
			return names
		}
	}
	return nil
}

// hasPeerOn reports whether a node has another pod of a workload's quorum.
func (w *world) hasPeerOn(node, workload string) bool {
	return slices.ContainsFunc(w.peersOf(workload), func(peer string) bool {
		return peer != workload && w.pods[peer] != nil && w.pods[peer].Spec.NodeName == node
	})
}

// findNodeWithoutPeer is the scheduler's preference to spread peers. It returns "" for other pods, or if no such node fits.
func (w *world) findNodeWithoutPeer(template *v1.Pod) string {
	if w.peersOf(template.Name) == nil {
		return ""
	}

	for _, m := range w.machines {
		if fits(template, w.nodes[m.name]) && !w.hasPeerOn(m.name, template.Name) {
			return m.name
		}
	}
	return ""
}

// defaultProbeFailsAfter is the time of three failed probes, 10 s apart. Both numbers are the defaults of Kubernetes.
const defaultProbeFailsAfter = 30 * time.Second

// hasQuorum reports whether a pod reaches more than half of its peers, itself included. A peer counts if it runs with
// its volume, whether or not it is Ready. A pod that needs no peers always has its quorum.
func (w *world) hasQuorum(pod *v1.Pod) bool {
	peers := w.peersOf(pod.Name)
	if peers == nil {
		return true
	}

	own := w.machine(pod.Spec.NodeName)
	answers := func(m *machine) bool {
		isReachable := !m.isolated && !own.isolated && !m.runtimeHangs()
		return m == own || isReachable
	}

	running := 0
	for _, peer := range peers {
		if slices.ContainsFunc(w.writersOf(peer), answers) && w.ownFaults[peer] != crashLoops {
			running++
		}
	}
	return 2*running > len(peers)
}

// probePeers is the readiness probe of a running pod that needs its peers.
func (w *world) probePeers(pod *v1.Pod) {
	if w.peersOf(pod.Name) == nil {
		return
	}

	passes := w.passesProbe(pod)
	if passes {
		w.hadQuorumAt[pod.Name] = time.Now()
	}

	// The kubelet goes by its own last result, which a mark does not change.
	passed := podCondition(pod, v1.ContainersReady).Status == v1.ConditionTrue
	isUnnoticed := !passes && time.Since(w.hadQuorumAt[pod.Name]) < w.probeFailsAfter
	if isUnnoticed || passed == passes {
		return
	}

	w.editPod(pod.Name, func(pod *v1.Pod) { setProbeResult(pod, passes) })
}
