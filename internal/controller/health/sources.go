package health

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// objects finds cached objects by name, or returns nil.
type objects interface {
	claim(namespace, name string) *v1.PersistentVolumeClaim
	persistentVolume(name string) *v1.PersistentVolume
}

// podReadings converts the health in Pod.status.volumeStatuses to readings for the pod's node. unresolved is true if a
// claim or PersistentVolume is not cached yet.
func podReadings(drivers volume.Drivers, pod *v1.Pod, known objects, now time.Time) (readings []volume.Reading, unresolved bool) {
	onANode := pod.Spec.NodeName != "" && !kube.Finished(pod)
	if !onANode {
		return nil, false
	}

	for _, entry := range pod.Status.VolumeStatuses {
		// The kubelet writes Healthy for a healthy volume, so an entry without conditions is no report.
		health := entry.HealthStatus
		if health == nil || len(health.HealthConditions) == 0 {
			continue
		}

		pv, missing := volumeOfPod(pod, entry.Name, known)
		unresolved = unresolved || missing
		handle := handleOf(drivers, pv)
		if handle == "" {
			continue
		}

		reading := volume.Reading{
			Key:        volume.Key{Handle: handle, Node: pod.Spec.NodeName},
			Source:     volume.SourcePodStatus,
			Conditions: conditionsOf(health),
			Started:    now,
		}

		switch {
		case !volumesMounted(pod):
			markUnmounted(reading.Conditions)
		case mountedAfter(pod, health.LastTransitionTime):
			reading.Spread = kubeletProbesWithin
		}
		readings = append(readings, reading)
	}
	return readings, unresolved
}

// kubeletProbesWithin is a kubelet's default period of health probes, with time for the calls. A report from
// before the mount is confirmed only after that, because the kubelet does not rewrite one that still holds.
const kubeletProbesWithin = 75 * time.Second

// beforeMount begins the message of a condition that markUnmounted has changed.
const beforeMount = "reported inaccessible while the pod waits for its volumes"

// markUnmounted keeps the conditions of a volume that is not mounted yet from moving a pod. The kubelet probes
// from its first attempt to mount, and a confirmed failure would evict the pod as soon as the mount succeeds.
func markUnmounted(conditions []volume.Condition) {
	for i := range conditions {
		if c := &conditions[i]; c.Kind == volume.Inaccessible {
			c.Kind = volume.Degraded
			c.Message = strings.TrimSuffix(beforeMount+": "+c.Message, ": ")
		}
	}
}

// mountedAfter reports whether the pod got its volumes after a time on the kubelet's clock.
func mountedAfter(pod *v1.Pod, at metav1.Time) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.PodReadyToStartContainers && at.Before(&c.LastTransitionTime)
	})
}

// volumeOfPod resolves a pod's volume name to its PersistentVolume. It checks each link from both ends,
// because a user can put any volume name in a claim. missing is true if an object is not cached.
func volumeOfPod(pod *v1.Pod, name string, known objects) (pv *v1.PersistentVolume, missing bool) {
	claimName, ok := kube.ClaimNames(pod)[name]
	if !ok {
		return nil, false
	}

	claim := known.claim(pod.Namespace, claimName)
	if claim == nil || claim.Spec.VolumeName == "" {
		return nil, true
	}

	// As in the kubelet, a claim that only has the name of an ephemeral volume does not count.
	if isEphemeral(pod, name) && !metav1.IsControlledBy(claim, pod) {
		return nil, false
	}

	pv = known.persistentVolume(claim.Spec.VolumeName)
	if pv == nil {
		return nil, true
	}
	if !areBound(pv, claim) {
		return nil, false
	}
	return pv, false
}

// areBound reports whether the volume and the claim refer to each other.
func areBound(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim) bool {
	return kube.BindingOf(pv, claim) == kube.ToThisClaim && claim.Spec.VolumeName == pv.Name
}

func isEphemeral(pod *v1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(vol v1.Volume) bool {
		return vol.Name == name && vol.Ephemeral != nil
	})
}

// conditionsOf returns the faults in the health of a pod's volume or of a claim.
func conditionsOf(status *v1.VolumeHealthStatus) []volume.Condition {
	var conditions []volume.Condition
	for _, c := range volumehealth.Faults(status) {
		conditions = append(conditions, volume.Condition{Kind: kindOf(c.Status), Reason: c.Reason, Message: c.Message})
	}
	return conditions
}

func kindOf(status v1.VolumeHealthStatusType) volume.ConditionKind {
	switch status {
	case v1.VolumeHealthInaccessible:
		return volume.Inaccessible
	case v1.VolumeHealthDataLoss:
		return volume.DataLoss
	case v1.VolumeHealthDegraded:
		return volume.Degraded
	default:
		return volume.UnknownCondition
	}
}

// attachedVolume has the properties by which storage conditions select a node's volumes.
type attachedVolume struct {
	handle      volume.Handle
	accessModes []v1.PersistentVolumeAccessMode
	volumeMode  v1.PersistentVolumeMode
	// mayWork is true if nothing shows that the volume is on a backend which its node cannot reach.
	mayWork bool
}

// csiNodeReadings converts CSINode.status.storageHealth to a reading for each attached volume. A kubelet
// of Kubernetes 1.37 removes the driver's entry on recovery, so a missing entry means healthy as long as the
// driver is registered.
func csiNodeReadings(drivers volume.Drivers, node *storagev1.CSINode, attached []attachedVolume, now time.Time) []volume.Reading {
	var readings []volume.Reading
	for _, on := range attached {
		stored, found := storageHealthOf(node, drivers.DriverOf(on.handle))
		if !found {
			continue
		}

		readings = append(readings, volume.Reading{
			Key:        volume.Key{Handle: on.handle, Node: node.Name},
			Source:     volume.SourceCSINodeStatus,
			Conditions: storageConditions(stored, on),
			Started:    now,
		})
	}
	return readings
}

// storageHealthOf returns a driver's conditions, and whether the node has that driver.
func storageHealthOf(node *storagev1.CSINode, driver string) ([]storagev1.StorageHealthCondition, bool) {
	for i := range node.Status.StorageHealth {
		if health := &node.Status.StorageHealth[i]; health.Name == driver {
			return health.HealthConditions, true
		}
	}
	return nil, kube.RunsDriver(node, volume.OneDriver(driver).Has)
}

func storageConditions(stored []storagev1.StorageHealthCondition, on attachedVolume) []volume.Condition {
	var conditions []volume.Condition
	for i := range stored {
		c := &stored[i]
		if c.Status == storagev1.StorageHealthy {
			continue
		}
		if c.AccessMode != nil && !slices.Contains(on.accessModes, *c.AccessMode) {
			continue
		}
		if c.VolumeMode != nil && *c.VolumeMode != on.volumeMode {
			continue
		}

		// Without this, the failure of one array would evict the healthy pods of another.
		condition := volume.Condition{Kind: storageKindOf(c.Status), Reason: c.Reason, Message: c.Message}
		if condition.Kind == volume.Inaccessible && on.mayWork {
			condition = markAsOfOtherBackend(condition)
		}
		conditions = append(conditions, condition)
	}
	return conditions
}

func storageKindOf(status storagev1.StorageHealthStatusType) volume.ConditionKind {
	switch status {
	case storagev1.StorageUnreachable:
		return volume.Inaccessible
	case storagev1.StorageDegraded:
		return volume.Degraded
	default:
		return volume.UnknownCondition
	}
}

// mergeReadings unites the readings of each key, keeping their order, so that a volume listed twice in
// one response counts once.
func mergeReadings(readings []volume.Reading) []volume.Reading {
	at := make(map[volume.Key]int, len(readings))
	merged := make([]volume.Reading, 0, len(readings))
	for _, r := range readings {
		i, seen := at[r.Key]
		if !seen {
			at[r.Key] = len(merged)
			merged = append(merged, r)
			continue
		}

		conditions := slices.Clone(merged[i].Conditions)
		for _, c := range r.Conditions {
			if !slices.Contains(conditions, c) {
				conditions = append(conditions, c)
			}
		}
		merged[i].Conditions = conditions
	}
	return merged
}
