package hold

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// KeepsFromStarting reports whether a pod of the node has never had a volume, and cannot get it while the hold lasts.
// The caller knows that the volume has no VolumeAttachment there. Such a pod has nothing that needs a fence.
func (h Hold) KeepsFromStarting(pod *v1.Pod, drivers volume.Drivers, handle volume.Handle) bool {
	isFencedOfDriver := func(v volume.HeldVolume) bool {
		return v.Fenced && drivers.DriverOf(v.Handle) == drivers.DriverOf(handle)
	}
	if handle == "" || !slices.ContainsFunc(h.Record.Volumes, isFencedOfDriver) {
		return false
	}

	// A pod that may run has had its volumes, and can still write them.
	isAttached := slices.ContainsFunc(h.node.Status.VolumesAttached, func(v v1.AttachedVolume) bool { return v.Name == drivers.UniqueName(handle) })
	return !isAttached && !mayRun(pod)
}

// mayRun includes the init containers, which run while the pod is Pending.
func mayRun(pod *v1.Pod) bool {
	isIdle := pod.Status.Phase == v1.PodPending || kube.Finished(pod)
	return !isIdle || kube.ConditionOf(pod, v1.PodReadyToStartContainers).Status == v1.ConditionTrue
}

// IsTolerated reports whether a pod can be scheduled to a node that has driver's hold.
func IsTolerated(pod *v1.Pod, driver string) bool {
	return schedulinghelpers.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, new(Taint(driver)), false)
}

// ShutsOut returns the one node that can run a pod, if driver's hold would keep the pod off it, and otherwise "". Storage
// daemons are such pods. The result is the node's name or its host name.
func ShutsOut(pod *v1.Pod, driver string, volumes ...*v1.PersistentVolume) string {
	if kube.Finished(pod) || pod.DeletionTimestamp != nil || IsTolerated(pod, driver) {
		return ""
	}
	return kube.OnlyNode(pod, volumes...)
}

// ShutsOutOf is ShutsOut for one node.
func ShutsOutOf(node *v1.Node, pod *v1.Pod, driver string, volumes ...*v1.PersistentVolume) bool {
	name := ShutsOut(pod, driver, volumes...)
	return name != "" && slices.Contains([]string{node.Name, node.Labels[v1.LabelHostname]}, name)
}
