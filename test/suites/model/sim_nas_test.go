package model

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// This file has nfs: volumes, stale mounts, and the deadline that stops a pod, as ADR 76 describes it for a real kubelet.

// nfsUse says which volumes of a world are nfs: PersistentVolumes.
type nfsUse string

const (
	// nfsShares makes them of the volumes of filesDriver, which is then not installed.
	nfsShares nfsUse = "shares"
	// onlyNFS makes them of all volumes, in a cluster without any CSI driver.
	onlyNFS nfsUse = "all"
)

const nasServer = "nas.example.com"

// drawNFS returns "" for half of the histories. A storage fence needs its driver.
func (h *history) drawNFS(hasStorageFence bool) nfsUse {
	use := oneOf(h.about("nfs"), "", "", nfsShares, onlyNFS)
	if use == onlyNFS && hasStorageFence {
		return nfsShares
	}
	return use
}

func (w *world) isOnNFS(workload string) bool { return w.nfs != "" && !needsAttachment(workload) }

// lacksPluginFor reports whether a kubelet can neither mount nor unmount a workload's volume.
func (w *world) lacksPluginFor(m *machine, workload string) bool {
	return m.pluginDown && !w.isOnNFS(workload)
}

// csiDrivers returns the names of the installed ones.
func (w *world) csiDrivers() []string {
	switch w.nfs {
	case onlyNFS:
		return nil
	case nfsShares:
		return []string{blockDriver}
	}
	return []string{blockDriver, filesDriver}
}

func (w *world) pluginsOf(m *machine) (plugins []storagev1.CSINodeDriver) {
	for _, name := range w.csiDrivers() {
		plugins = append(plugins, storagev1.CSINodeDriver{Name: name, NodeID: m.name})
	}
	return plugins
}

// loseHandles is a NAS that returns with new file handles. The mount of a new pod works, on any node.
func (w *world) loseHandles() {
	w.logf("the NAS loses its handles")
	for _, m := range w.machines {
		for workload, pod := range m.runs {
			if !needsAttachment(workload) {
				m.stale.Insert(pod)
			}
		}
		w.breakStaleMounts(m)
	}
}

// breakStaleMounts keeps a stale mount broken, whichever other fault has just ended.
func (w *world) breakStaleMounts(m *machine) {
	for workload, pod := range m.runs {
		if m.stale.Has(pod) {
			m.broken.Insert(workload)
		}
	}
}

// noteStopDeadline counts the deadline that ha-sidecar gives a pod as an eviction.
func (w *world) noteStopDeadline(old, pod *v1.Pod) {
	isNew := old != nil && !move.HasStopDeadline(old) && move.HasStopDeadline(pod)
	if isNew && !w.endedByOthers.Has(pod.UID) {
		w.logf("ha-sidecar gives pod %s a deadline", pod.Name)
		w.noteDeletion(evicts, pod)
		w.evictions++
	}
}

// enforceDeadline is the kubelet of a pod with a deadline. It withholds the phase Failed while a container may run.
func (w *world) enforceDeadline(m *machine, pod *v1.Pod) {
	switch {
	case kube.Finished(pod):
		return
	case m.runs[workloadOf(pod)] != pod.UID:
		w.endPod(pod.Name, v1.PodFailed)
	case looksReady(pod):
		w.editPod(pod.Name, func(pod *v1.Pod) {
			setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse, Reason: "PodFailed"})
		})
	}
}

// graceLeftTo returns the grace period of a pod that has been told to stop.
func graceLeftTo(pod *v1.Pod) time.Duration {
	if pod.DeletionTimestamp != nil {
		return time.Duration(*pod.DeletionGracePeriodSeconds) * time.Second
	}
	return v1.DefaultTerminationGracePeriodSeconds * time.Second
}

// addInlineUser adds a Deployment of one pod, whose only volume is an inline nfs: volume.
func (w *world) addInlineUser(name, node, volumeName string) {
	template := newPodWithClaim(name, node, "ReplicaSet", name)
	template.Spec.Volumes[0] = v1.Volume{Name: volumeName, VolumeSource: v1.VolumeSource{NFS: &v1.NFSVolumeSource{Server: nasServer, Path: "/" + name}}}
	template.Spec.Containers[0].VolumeMounts[0].Name = volumeName

	w.addReplicaSetOf(name, template)
	w.shareUsers = append(w.shareUsers, template)
}

// mountNameOf returns the name of the directory in which the kubelet mounts a workload's share.
func (w *world) mountNameOf(workload string) string {
	i := slices.IndexFunc(w.shareUsers, func(pod *v1.Pod) bool { return pod.Name == workload })
	if i < 0 {
		return workload
	}

	vol := w.shareUsers[i].Spec.Volumes[0]
	if vol.NFS != nil {
		return vol.Name
	}
	return strings.TrimPrefix(vol.PersistentVolumeClaim.ClaimName, claimTemplate+"-")
}

// fitting returns the neighbours that a world can have. A scratch volume needs a driver.
func (n neighbours) fitting(use nfsUse) neighbours {
	if use == onlyNFS {
		n.scratchUsersOn = nil
	}
	return n
}
