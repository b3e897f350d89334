package model

import (
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has servers with a lasting claim and a generic ephemeral volume beside it. That scratch volume is attached,
// mounted and broken together with the claim, and has the same StorageClass. Each pod gets a new one.

const scratchVolumeName = "scratch"

// addScratchUser adds a StatefulSet of one such server. Its name must begin with "db-".
func (w *world) addScratchUser(name, node string) {
	claim := &v1.PersistentVolumeClaimTemplate{Spec: v1.PersistentVolumeClaimSpec{AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}}}
	source := v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{VolumeClaimTemplate: claim}}

	pod := newPodWithClaim(name, node, "StatefulSet", name)
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: scratchVolumeName, VolumeSource: source})
	pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: scratchVolumeName, MountPath: "/scratch"})
	w.addStatefulSet(name, blockDriver, pod)
}

func usesScratchVolume(pod *v1.Pod) bool {
	return len(pod.Spec.Volumes) > 1 && pod.Spec.Volumes[1].Name == scratchVolumeName && pod.Spec.Volumes[1].Ephemeral != nil
}

// scratchVolumeOf returns the name of the scratch volume of a pod, or "" if it has none yet. The pod may be nil.
func (w *world) scratchVolumeOf(pod *v1.Pod) string {
	for name, owner := range w.scratchVolumes {
		if pod != nil && owner.UID == pod.UID {
			return name
		}
	}
	return ""
}

// syncScratchVolumes provisions and attaches the volumes of new pods, and removes those of pods that are gone.
func (w *world) syncScratchVolumes() {
	w.readChanges()
	for _, name := range slices.Sorted(maps.Keys(w.scratchVolumes)) {
		w.syncScratchVolume(name, w.scratchVolumes[name])
	}

	for _, template := range w.workloads {
		if pod := w.pods[template.Name]; usesScratchVolume(template) && pod != nil && w.scratchVolumeOf(pod) == "" {
			w.provisionScratchVolume(pod)
		}
	}
}

func scratchClaimOf(pod *v1.Pod) string { return pod.Name + "-" + scratchVolumeName }

func (w *world) provisionScratchVolume(pod *v1.Pod) {
	name := fmt.Sprint(scratchClaimOf(pod), w.steps)
	owner := metav1.NewControllerRef(pod, v1.SchemeGroupVersion.WithKind("Pod"))
	claim := metav1.ObjectMeta{Namespace: pod.Namespace, Name: scratchClaimOf(pod), UID: "claim-" + pod.UID, OwnerReferences: []metav1.OwnerReference{*owner}}

	w.addBoundClaim(claim, name, blockDriver, v1.ReadWriteOnce)
	class := w.classOf(pod.Name)
	fakeapi.Edit(w.api, "", name, func(pv *v1.PersistentVolume) { pv.Spec.StorageClassName = class })
	w.scratchVolumes[name] = pod
}

func (w *world) syncScratchVolume(name string, owner *v1.Pod) {
	attachment := w.attachments[name]
	if pod := w.pods[owner.Name]; pod != nil && pod.UID == owner.UID {
		if attachment == nil && pod.Spec.NodeName != "" && pod.DeletionTimestamp == nil {
			w.attach(name, pod.Spec.NodeName)
		}
		return
	}

	claim := fakeapi.Get[v1.PersistentVolumeClaim](w.api, owner.Namespace, scratchClaimOf(owner))
	if claim != nil && claim.Spec.VolumeName == name {
		w.logf("the scratch volume of %s is deleted", owner.Name)
		fakeapi.Delete[v1.PersistentVolumeClaim](w.api, claim.Namespace, claim.Name)
	}

	switch {
	case attachment == nil:
		fakeapi.Delete[v1.PersistentVolume](w.api, "", name)
		delete(w.scratchVolumes, name)
	case w.mayDetach(name, w.machine(attachment.Spec.NodeName)):
		fakeapi.Delete[storagev1.VolumeAttachment](w.api, "", attachment.Name)
	default:
		w.detachAfterTimeout(name, attachment)
	}
}

// mountScratchVolume reports whether a pod has all that it needs besides its first volume.
func (w *world) mountScratchVolume(m *machine, pod *v1.Pod) bool {
	if !usesScratchVolume(pod) {
		return true
	}

	name := w.scratchVolumeOf(pod)
	if name == "" || !w.canMount(m, name) {
		return false
	}

	m.scratchVolumes[pod.Name] = name
	return true
}

// withScratchVolume returns the volume of a workload, and the scratch volume that a machine has mounted with it.
func (m *machine) withScratchVolume(workload string) []string {
	if name := m.scratchVolumes[workload]; name != "" {
		return []string{workload, name}
	}
	return []string{workload}
}
