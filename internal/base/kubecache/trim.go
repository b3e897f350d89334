package kubecache

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/component-helpers/nodedeclaredfeatures"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
)

// Trim drops the fields that no controller reads, which are most of a pod's size.
func Trim(obj any) (any, error) {
	accessor, err := meta.Accessor(obj)
	if err != nil {
		return obj, nil //nolint:nilerr // a DeletedFinalStateUnknown holds a trimmed object
	}
	accessor.SetManagedFields(nil)
	if annotations := accessor.GetAnnotations(); annotations != nil {
		delete(annotations, v1.LastAppliedConfigAnnotation)
	}
	switch o := obj.(type) {
	case *v1.Pod:
		trimPod(o)
	case *v1.Node:
		o.Status.Images = nil
	case *appsv1.StatefulSet:
		trimStatefulSet(o)
	case *appsv1.ReplicaSet:
		return trimReplicaSet(o), nil
	}
	return obj, nil
}

// trimStatefulSet keeps what shows which pods are wanted, and their labels and claims.
func trimStatefulSet(set *appsv1.StatefulSet) {
	for i, claim := range set.Spec.VolumeClaimTemplates {
		set.Spec.VolumeClaimTemplates[i] = v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: claim.Name}}
	}

	set.Spec = appsv1.StatefulSetSpec{
		Replicas: set.Spec.Replicas, Ordinals: set.Spec.Ordinals, PodManagementPolicy: set.Spec.PodManagementPolicy, MinReadySeconds: set.Spec.MinReadySeconds,
		Template: trimTemplate(set.Spec.Template), VolumeClaimTemplates: set.Spec.VolumeClaimTemplates,
	}
	set.Status = appsv1.StatefulSetStatus{Replicas: set.Status.Replicas, ReadyReplicas: set.Status.ReadyReplicas}
}

// trimReplicaSet keeps the size, and the template only if it has claims, since each Deployment has many ReplicaSets.
func trimReplicaSet(set *appsv1.ReplicaSet) *appsv1.ReplicaSet {
	kept := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: set.Namespace, Name: set.Name, ResourceVersion: set.ResourceVersion, DeletionTimestamp: set.DeletionTimestamp},
		Spec:       appsv1.ReplicaSetSpec{Replicas: set.Spec.Replicas},
		Status:     appsv1.ReplicaSetStatus{Replicas: set.Status.Replicas},
	}

	if template := trimTemplate(set.Spec.Template); len(template.Spec.Volumes) > 0 {
		kept.Spec.Template = template
	}
	return kept
}

func trimTemplate(template v1.PodTemplateSpec) v1.PodTemplateSpec {
	return v1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: template.Labels, Annotations: template.Annotations},
		Spec:       v1.PodSpec{Volumes: without(template.Spec.Volumes, func(vol v1.Volume) bool { return vol.PersistentVolumeClaim == nil })},
	}
}

// without returns the other elements in a slice of their own size.
func without[T any](list []T, drop func(T) bool) []T {
	return append([]T(nil), slices.DeleteFunc(list, drop)...)
}

func trimPod(pod *v1.Pod) {
	// Placement infers these features from fields that change with each release of Kubernetes. Without them, a pod could be
	// deleted for a node that the scheduler rejects.
	if !needsNodeFeatures(pod) {
		trimContainers(pod)
	}
	pod.Spec.HostAliases, pod.Spec.ImagePullSecrets, pod.Spec.DNSConfig = nil, nil, nil
	// During a resize, a pod's allocated resources differ from its requests.
	resized := slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.PodResizePending || c.Type == v1.PodResizeInProgress
	})
	// The containers of a stateful pod that is not Ready show whether its node or its program is at fault.
	isUnready := kube.ConditionOf(pod, v1.PodReady).Status == v1.ConditionFalse || kube.IsMarkedReady(pod)
	isDown := isUnready && len(kube.ClaimNames(pod)) > 0
	pod.Status.Conditions = without(pod.Status.Conditions, func(c v1.PodCondition) bool { return isUnread(c, pod, isDown) })
	if !resized && !isDown {
		pod.Status.InitContainerStatuses = nil
	}
	if !isDown {
		pod.Status.StartTime = nil
	}
	pod.Status.EphemeralContainerStatuses = nil
	for _, list := range [][]v1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range list {
			s := &list[i]
			trimmed := v1.ContainerStatus{Name: s.Name, State: s.State, Started: s.Started, Ready: s.Ready}
			if s.State.Running != nil {
				trimmed.State.Running = &v1.ContainerStateRunning{} // without its time all pods can share it
			}
			if isDown {
				trimmed.LastTerminationState = s.LastTerminationState
			}
			if resized {
				trimmed.AllocatedResources, trimmed.Resources = s.AllocatedResources, s.Resources
			}
			*s = trimmed
		}
	}
}

// needsNodeFeatures reports whether a pod can run only on a node that declares some feature. Few pods do.
func needsNodeFeatures(pod *v1.Pod) bool {
	required, err := nodedeclaredfeatures.DefaultFramework.InferForPodScheduling(&nodedeclaredfeatures.PodInfo{Spec: &pod.Spec}, version.MajorMinor(1, 0))
	return err != nil || !required.IsEmpty()
}

// trimContainers keeps of the containers and volumes what shows which data a pod writes, and where it fits.
func trimContainers(pod *v1.Pod) {
	// Projected volumes hold no data, and the token volume's name differs in each pod.
	projected := map[string]bool{}
	pod.Spec.Volumes = without(pod.Spec.Volumes, func(vol v1.Volume) bool {
		projected[vol.Name] = vol.Projected != nil
		return projected[vol.Name]
	})
	for _, list := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			c := &list[i]
			list[i] = v1.Container{
				Name: c.Name, VolumeDevices: c.VolumeDevices, Args: kube.TrimArgs(c),
				VolumeMounts: without(c.VolumeMounts, func(m v1.VolumeMount) bool { return projected[m.Name] }),
				// Placement needs the requests, the host ports, and which init containers keep running.
				Resources:     v1.ResourceRequirements{Requests: c.Resources.Requests},
				Ports:         without(c.Ports, func(p v1.ContainerPort) bool { return p.HostPort == 0 }),
				RestartPolicy: c.RestartPolicy,
			}
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		c := &pod.Spec.EphemeralContainers[i]
		*c = v1.EphemeralContainer{EphemeralContainerCommon: v1.EphemeralContainerCommon{
			Name: c.Name, VolumeMounts: c.VolumeMounts, VolumeDevices: c.VolumeDevices,
		}}
	}
}

// isUnread reports whether no controller reads a condition of this pod.
func isUnread(c v1.PodCondition, pod *v1.Pod, isDown bool) bool {
	switch c.Type {
	case v1.PodReady:
		owner := metav1.GetControllerOfNoCopy(pod)
		isMember := owner != nil && owner.Kind == "StatefulSet"
		return !isMember && kube.ControlPlaneComponent(pod) == "" && len(kube.ClaimNames(pod)) == 0
	case v1.PodReadyToStartContainers: // its time shows whether a report of a volume's health is older than the mount
		return c.Status != v1.ConditionFalse && pod.Status.Phase == v1.PodRunning && !volumehealth.IsReported(pod)
	case v1.PodScheduled:
		return pod.Spec.NodeName != "" && pod.Status.Phase != v1.PodPending
	case v1.ContainersReady:
		return !isDown
	default:
		return c.Type == v1.PodInitialized
	}
}
