package move

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Fate is what Kubernetes does with a pod that ha-sidecar leaves on an unreachable node. It is zero if the pod stays.
type Fate struct {
	// Replaced is true if a successor starts on another node. Kubernetes does not check that the pod has stopped.
	Replaced bool
	// After is how long the pod tolerates the unreachable node before that.
	After time.Duration
	// SecondWriter is true if both pods can then write a volume that is meant for one node.
	SecondWriter bool
}

// FateOf returns what becomes of a pod if its node is unreachable, and ha-sidecar neither fences that node nor keeps
// the pod from its eviction.
func (r Reader) FateOf(pod *v1.Pod) Fate { return r.FateUnder(pod, v1.TaintNodeUnreachable) }

// FateUnder is FateOf for a node that has the NoExecute taint with this key, and cannot stop its pods.
func (r Reader) FateUnder(pod *v1.Pod, taint string) Fate {
	// Other controllers, such as a StatefulSet, wait until the old pod is gone. Only its kubelet can confirm that.
	replacesAtOnce := IsReplica(pod) || IsOwnedBy(pod, "Job")
	after, isEvicted := evictedAfter(pod, taint)
	if !replacesAtOnce || !isEvicted || kube.Finished(pod) {
		return Fate{}
	}

	pod = withoutEphemeralVolumes(pod)
	if slices.ContainsFunc(r.VolumesOf(pod), r.GivesToOneNode) || r.IsConfined(pod) {
		return Fate{}
	}
	return Fate{Replaced: true, After: after, SecondWriter: r.writesVolumeForOneNode(pod)}
}

// AdmitsSecondWriter reports whether a pod writes a volume that is meant for one node, and no volume of it would keep a
// successor on another node from starting.
func (r Reader) AdmitsSecondWriter(pod *v1.Pod) bool {
	pod = withoutEphemeralVolumes(pod)
	return !slices.ContainsFunc(r.VolumesOf(pod), r.GivesToOneNode) && r.writesVolumeForOneNode(pod)
}

// withoutEphemeralVolumes returns a shallow copy of a pod with only the volumes that its successor would use too.
func withoutEphemeralVolumes(pod *v1.Pod) *v1.Pod {
	copied := *pod
	copied.Spec.Volumes = slices.DeleteFunc(slices.Clone(pod.Spec.Volumes), func(vol v1.Volume) bool { return vol.Ephemeral != nil })
	return &copied
}

// evictedAfter returns how long a pod tolerates a taint of a failed node. Kubernetes' admission adds a toleration for five
// minutes to a pod that has none.
func evictedAfter(pod *v1.Pod, taint string) (after time.Duration, isEvicted bool) {
	tolerations := ownTolerations(pod)
	i := findToleration(tolerations, taint)
	if i < 0 {
		return 0, true
	}

	seconds := tolerations[i].TolerationSeconds
	if seconds == nil {
		return 0, false
	}
	const year = 365 * 24 * 60 * 60 // Users write huge numbers to mean "never".
	return time.Duration(min(*seconds, year)) * time.Second, *seconds < year
}

// GivesToOneNode reports whether Kubernetes gives a volume to no other node for as long as a pod with it exists.
func (r Reader) GivesToOneNode(pv *v1.PersistentVolume) bool {
	if slices.Contains(pv.Spec.AccessModes, v1.ReadWriteOncePod) {
		return true
	}

	isNeverAttached := pv.Spec.HostPath != nil || r.isUnattached(pv)
	return volume.Exclusive(pv) && !isNeverAttached
}

// writesVolumeForOneNode reports whether a pod can write a ReadWriteOnce volume of its own claim, or a shared disk.
func (r Reader) writesVolumeForOneNode(pod *v1.Pod) bool {
	if !needsOneMount(pod) {
		return false
	}

	writable := Writable(pod)
	for i := range pod.Spec.Volumes {
		vol := &pod.Spec.Volumes[i]
		if vol.PersistentVolumeClaim == nil || !writable.Has(vol.Name) {
			continue
		}

		claim := r.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: vol.PersistentVolumeClaim.ClaimName})
		pv := r.VolumeOf(claim)
		if pv == nil || pv.Spec.HostPath != nil {
			continue
		}
		if isForOneNode(claim, pv) || r.isSharedDisk(claim, pv, pod.Spec.NodeName, Mount{}) {
			return true
		}
	}
	return false
}

// isForOneNode reports whether the user has asked for one writing node. A volume may offer more than its claim asks for.
func isForOneNode(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) bool {
	return volume.Exclusive(pv) || slices.Equal(claim.Spec.AccessModes, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce})
}
