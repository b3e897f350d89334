// Package kube has the Kubernetes helpers that controllers share: clients, indexes, JSON patches, and
// accessors for objects and for the flags of containers.
package kube

import (
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Paused returns the reason for which an object has volume.AnnotationPaused, and whether it has.
func Paused(obj metav1.Object) (reason string, paused bool) {
	reason, paused = obj.GetAnnotations()[volume.AnnotationPaused]
	return reason, paused && !MeansNo(reason)
}

// RunsDriver reports whether a driver that selects accepts is registered on the node. csiNode may be nil.
func RunsDriver(csiNode *storagev1.CSINode, selects func(driver string) bool) bool {
	return csiNode != nil && slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return selects(d.Name) })
}

// CanMount reports whether a node has the plugin for a driver's volumes. csiNode may be nil.
func CanMount(csiNode *storagev1.CSINode, driver string) bool {
	return driver == NFSDriver || RunsDriver(csiNode, volume.OneDriver(driver).Has)
}

// CanMountAny reports whether a node has the plugin of any selected driver. Each kubelet has that for nfs: volumes, which
// counts only if the cluster has some.
func CanMountAny(csiNode *storagev1.CSINode, drivers volume.Drivers, hasNFSVolumes bool) bool {
	servesNFS := hasNFSVolumes && drivers.Has(NFSDriver)
	return servesNFS || RunsDriver(csiNode, drivers.Has)
}

// MeansNo reports whether the value of an annotation that takes a free-form reason is a way to say no.
func MeansNo(value string) bool {
	return slices.Contains(
		[]string{"false", "f", "no", "n", "0", "off", "disable", "disabled", "never", "none", "null"},
		strings.ToLower(strings.Trim(value, " \t\r\n\"'")))
}

// VolumeInUse reports whether the kubelet still names the volume in
// node.status.volumesInUse.
func VolumeInUse(node *v1.Node, name v1.UniqueVolumeName) bool {
	return slices.Contains(node.Status.VolumesInUse, name)
}

// NodeReference returns the reference for events about a node, in the kubelet's form.
func NodeReference(name string) *v1.ObjectReference {
	return &v1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: name, UID: types.UID(name)}
}

// ClaimNames maps a pod's volume names to its PersistentVolumeClaims, including generic ephemeral
// volumes.
func ClaimNames(pod *v1.Pod) map[string]string {
	claims := map[string]string{}
	for i := range pod.Spec.Volumes {
		vol := &pod.Spec.Volumes[i]
		switch {
		case vol.PersistentVolumeClaim != nil:
			claims[vol.Name] = vol.PersistentVolumeClaim.ClaimName
		case vol.Ephemeral != nil:
			claims[vol.Name] = ephemeral.VolumeClaimName(pod, vol)
		}
	}
	return claims
}

// ByUID returns pods by their UIDs.
func ByUID(pods []*v1.Pod) map[types.UID]*v1.Pod {
	byUID := make(map[types.UID]*v1.Pod, len(pods))
	for _, pod := range pods {
		byUID[pod.UID] = pod
	}
	return byUID
}

// Finished reports whether a pod is in a terminal phase.
func Finished(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
}

// ConditionOf returns a condition of a pod, or zero if the pod lacks it.
func ConditionOf(pod *v1.Pod, kind v1.PodConditionType) v1.PodCondition {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == kind {
			return pod.Status.Conditions[i]
		}
	}
	return v1.PodCondition{}
}

// MarkedReadyReason is the reason of a Ready condition that ha-sidecar has set for a moment, so that the pod's
// StatefulSet recreates another member.
const MarkedReadyReason = "MarkedByHASidecar"

// IsMarkedReady reports whether a pod has that mark. The reason alone does not show it, because the node lifecycle
// controller keeps the reason when it sets the condition to False.
func IsMarkedReady(pod *v1.Pod) bool {
	ready := ConditionOf(pod, v1.PodReady)
	return ready.Status == v1.ConditionTrue && ready.Reason == MarkedReadyReason
}

// Unschedulable reports whether the scheduler has found no node for a pod.
func Unschedulable(pod *v1.Pod) bool {
	return pod.Spec.NodeName == "" && ConditionOf(pod, v1.PodScheduled).Reason == v1.PodReasonUnschedulable
}

var missingObject = regexp.MustCompile(`(?i)(secret|configmap)s? "[^"]*" not found|references non-existent (secret|config) key`)

// NamesMissingObject reports whether a kubelet's message is about a Secret or a ConfigMap that does not exist, or lacks
// a key. Kubernetes has no code for that.
func NamesMissingObject(message string) bool { return missingObject.MatchString(message) }

// IsMirror reports whether a pod mirrors a static pod. Deleting it stops no container.
func IsMirror(pod *v1.Pod) bool {
	_, ok := pod.Annotations[v1.MirrorPodAnnotationKey]
	return ok
}

// CSISource returns the CSI source of a PersistentVolume, translated if it is of an in-tree plugin that a
// driver has replaced, or an nfs: volume. For any other it returns nil. The result is read-only. The annotation
// pv.kubernetes.io/migrated-to is of no use here: only provisioned volumes get it.
func CSISource(pv *v1.PersistentVolume) *v1.CSIPersistentVolumeSource {
	if pv == nil {
		return nil
	}
	if pv.Spec.NFS != nil {
		return nfsSource(pv)
	}

	translated, err := csirequest.Translate(pv)
	if err != nil {
		return nil // the kubelet cannot mount it either
	}
	return translated.Spec.CSI
}

// IsOlder reports whether a is certainly an older version than b. It is false if they are not comparable.
func IsOlder(a, b metav1.Object) bool {
	order, err := resourceversion.CompareResourceVersion(a.GetResourceVersion(), b.GetResourceVersion())
	return err == nil && order < 0
}

// ClaimOf names the claim of a PersistentVolume that has a claimRef.
func ClaimOf(pv *v1.PersistentVolume) types.NamespacedName {
	return types.NamespacedName{Namespace: pv.Spec.ClaimRef.Namespace, Name: pv.Spec.ClaimRef.Name}
}
