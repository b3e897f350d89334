package move

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/volumemarks"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Claim is a volume of a pod that refers to a PersistentVolumeClaim.
type Claim struct {
	// Volume is the name in the pod's spec.
	Volume string
	// PV is nil unless the claim and a PersistentVolume are bound to each other.
	PV *v1.PersistentVolume
	// Ours is true if the volume moves with the pod, so that a fence would cover it.
	Ours bool
}

// PodName formats a pod as NAMESPACE/NAME.
func PodName(pod *v1.Pod) string { return pod.Namespace + "/" + pod.Name }

// CheckOwner objects to a pod that would not come back elsewhere, or that a deletion does not stop.
func CheckOwner(pod *v1.Pod) Finding {
	switch owner := metav1.GetControllerOfNoCopy(pod); {
	case kube.IsMirror(pod), IsOwnedBy(pod, "Node"):
		return Finding{Reason: Mirror, Detail: "pod " + PodName(pod) + " is static: its kubelet runs it from a file and a deletion does not stop it"}.Naming(pod)
	case owner != nil && owner.Kind == "DaemonSet":
		return Finding{Reason: DaemonSet, Detail: "pod " + PodName(pod) + " belongs to a DaemonSet and would be recreated on the same node"}.Naming(pod)
	case owner == nil && !Allows(pod, volume.AnnotationAllowOwnerless):
		return Finding{Reason: Ownerless, Detail: "pod " + PodName(pod) + " has no controller to recreate it" + ignoredValue(pod, volume.AnnotationAllowOwnerless)}.Naming(pod)
	}
	return Finding{}
}

// Allows reports whether the pod has an annotation that waives a check.
func Allows(pod *v1.Pod, annotation string) bool { return pod.Annotations[annotation] == "true" }

// ignoredValue names the value of an annotation that waives nothing.
func ignoredValue(pod *v1.Pod, annotation string) string {
	if value, ok := pod.Annotations[annotation]; ok {
		return fmt.Sprintf(" (%s is %s, not \"true\")", annotation, text.Quote(value))
	}
	return ""
}

// ParseStallTimeout reads a value of volume.AnnotationStallTimeout.
func ParseStallTimeout(value string) (timeout time.Duration, valid bool) {
	timeout, err := time.ParseDuration(strings.ToLower(strings.TrimSpace(value)))
	return timeout, err == nil && timeout >= 0
}

// ParseMountTimeout reads a value of volume.AnnotationMountTimeout. The timeout is zero, which evicts no pod, for a word
// such as "off" and for an invalid value.
func ParseMountTimeout(value string) (timeout time.Duration, valid bool) {
	timeout, valid = ParseStallTimeout(value)
	if !valid {
		return 0, kube.MeansNo(value)
	}
	return timeout, true
}

// Unfenced describes what a pod can write beyond the volumes that move with it, or returns "". The old and the
// new pod could both write there.
func Unfenced(pod *v1.Pod, claims []Claim) string {
	if kube.Finished(pod) || Allows(pod, volume.AnnotationAllowUnsafe) {
		return ""
	}

	byVolume := map[string]Claim{}
	for _, claim := range claims {
		byVolume[claim.Volume] = claim
	}

	var unfenced []string
	writable := Writable(pod)
	for i := range pod.Spec.Volumes {
		vol := &pod.Spec.Volumes[i]
		kind := inlineKind(vol)
		if claim, isClaim := byVolume[vol.Name]; isClaim {
			kind = foreignKind(claim)
		}
		if kind != "" && writable.Has(vol.Name) {
			unfenced = append(unfenced, fmt.Sprintf("%s (%s)", vol.Name, kind))
		}
	}

	if len(unfenced) == 0 {
		return ""
	}
	return fmt.Sprintf("pod %s can write to volumes that cannot be fenced: %s%s",
		PodName(pod), strings.Join(unfenced, ", "), ignoredValue(pod, volume.AnnotationAllowUnsafe))
}

// NeedsFence reports whether a pod and its successor could both write the volume of a claim, and the pod's owner has not
// declared that harmless.
func NeedsFence(pod *v1.Pod, c Claim) bool {
	c.Ours = false
	return !Allows(pod, volume.AnnotationAllowUnsafe) && foreignKind(c) != "" && Writable(pod).Has(c.Volume)
}

// inlineKind describes an inline volume that outlives the pod, or returns "" for a harmless one. Unknown
// types are not harmless.
func inlineKind(vol *v1.Volume) string {
	switch src := &vol.VolumeSource; {
	case src.EmptyDir != nil, src.ConfigMap != nil, src.Secret != nil, src.Projected != nil,
		src.DownwardAPI != nil, src.Image != nil, src.GitRepo != nil, src.CSI != nil && ptr.Deref(src.CSI.ReadOnly, false):
		return ""
	case src.HostPath != nil && isDeviceWithoutData(src.HostPath):
		return ""
	case src.HostPath != nil:
		return "hostPath " + src.HostPath.Path
	case src.CSI != nil:
		return "inline volume of driver " + src.CSI.Driver
	case src.NFS != nil:
		return "nfs"
	case src.ISCSI != nil:
		return "iscsi"
	default:
		return "not attached by this driver"
	}
}

// storageDevice matches the character devices through which a program writes to a disk or a tape.
var storageDevice = regexp.MustCompile(`^/dev/((sg|n?st|ng|nvme)\d|(bsg|raw|tape|disk|mapper)/|zfs$)`)

// isDeviceWithoutData reports whether a hostPath is a device such as a GPU. The kubelet checks its type.
func isDeviceWithoutData(source *v1.HostPathVolumeSource) bool {
	isCharDevice := ptr.Deref(source.Type, v1.HostPathUnset) == v1.HostPathCharDev
	return isCharDevice && !storageDevice.MatchString(path.Clean(source.Path))
}

// foreignKind describes a claim's volume, or returns "" if it is ours or for readers only.
func foreignKind(c Claim) string {
	switch pv := c.PV; {
	case pv == nil:
		return "unknown volume"
	case c.Ours, slices.Equal(pv.Spec.AccessModes, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany}):
		return ""
	case pv.Spec.CSI != nil:
		return "driver " + pv.Spec.CSI.Driver
	case pv.Spec.Local != nil:
		return "local volume"
	case pv.Spec.HostPath != nil:
		return "hostPath volume"
	default:
		return "PersistentVolume " + pv.Name
	}
}

// Writable returns the names of the volumes that any container of the pod can write.
func Writable(pod *v1.Pod) sets.Set[string] {
	writable := sets.New[string]()
	add := func(mounts []v1.VolumeMount, devices []v1.VolumeDevice) {
		for i := range mounts {
			if !mounts[i].ReadOnly {
				writable.Insert(mounts[i].Name)
			}
		}
		for _, device := range devices {
			writable.Insert(device.Name)
		}
	}

	for _, containers := range [][]v1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			add(containers[i].VolumeMounts, containers[i].VolumeDevices)
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		add(pod.Spec.EphemeralContainers[i].VolumeMounts, pod.Spec.EphemeralContainers[i].VolumeDevices)
	}

	// A pod that is owned by a pod, as KubeVirt's for a hotplugged disk, holds its claims for its owner to write.
	if IsOwnedBy(pod, "Pod") {
		writable = writable.Union(sets.KeySet(kube.ClaimNames(pod)))
	}

	for i := range pod.Spec.Volumes {
		if vol := &pod.Spec.Volumes[i]; vol.PersistentVolumeClaim != nil && vol.PersistentVolumeClaim.ReadOnly {
			writable.Delete(vol.Name)
		}
	}
	return writable
}

// Unordered explains why the successor of a pod must not mount a volume that has no VolumeAttachment, or
// returns "". Even a StatefulSet does not wait until the old node has unstaged the volume. onNetwork is true if it is
// known to be a network filesystem.
func (r Reader) Unordered(pod *v1.Pod, pv *v1.PersistentVolume, onNetwork bool) string {
	switch {
	case Allows(pod, volume.AnnotationAllowUnsafe):
		return ""
	case !IsShare(pv, onNetwork):
		return fmt.Sprintf("PersistentVolume %s of pod %s has no VolumeAttachment, and is not known to be a network filesystem", pv.Name, PodName(pod))
	case isForManyNodes(pv), IsOwnedBy(pod, "StatefulSet"), !r.AdmitsSecondWriter(pod):
		return ""
	case !IsReplica(pod):
		// A ReplicaSet replaces a pod with a StopDeadline only once it has failed (stopfirst.go). That is not known of any
		// other controller: an operator may start the successor while the pod still writes.
		return fmt.Sprintf("PersistentVolume %s has no VolumeAttachment and is for one node, and the successor of pod %s may start before the pod has stopped", pv.Name, PodName(pod))
	case r.sharesOnItsNode(pod, pv) && !r.IsConfined(pod):
		// ReadWriteOnce lets several pods share the volume on one node. Their successors are scheduled one by one, and
		// without a VolumeAttachment nothing keeps them from mounting it on different nodes.
		return fmt.Sprintf("PersistentVolume %s has no VolumeAttachment and is for one node, and the successor of pod %s may start on another node than the volume's other pods", pv.Name, PodName(pod))
	}
	return ""
}

// sharesOnItsNode reports whether other pods run with a pod's volume, and all of them on its node. If one runs elsewhere,
// two nodes have the volume already.
func (r Reader) sharesOnItsNode(pod *v1.Pod, pv *v1.PersistentVolume) bool {
	others := slices.DeleteFunc(slices.Clone(r.Users(pv)), func(other *v1.Pod) bool {
		return other.UID == pod.UID || other.Spec.NodeName == "" || kube.Finished(other)
	})
	return len(others) > 0 && !slices.ContainsFunc(others, func(other *v1.Pod) bool { return other.Spec.NodeName != pod.Spec.NodeName })
}

// IsShare reports whether a CSI volume is known to be a network filesystem.
func IsShare(pv *v1.PersistentVolume, onNetwork bool) bool {
	switch fsType := kube.CSISource(pv).FSType; {
	case ptr.Deref(pv.Spec.VolumeMode, v1.PersistentVolumeFilesystem) != v1.PersistentVolumeFilesystem:
		return false
	case onNetwork, IsNetworkFilesystem(fsType), volumemarks.ServesOnlyShares(kube.CSISource(pv).Driver):
		return true
	default:
		return fsType == "" && isForManyNodes(pv)
	}
}

func isForManyNodes(pv *v1.PersistentVolume) bool {
	return slices.Contains(pv.Spec.AccessModes, v1.ReadWriteMany) || slices.Equal(pv.Spec.AccessModes, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany})
}

// IsNetworkFilesystem reports whether several nodes can mount a filesystem of this type at once.
func IsNetworkFilesystem(fsType string) bool {
	return slices.Contains([]string{
		"nfs", "nfs4", "cifs", "smb", "smb3", "ceph", "lustre", "beegfs", "gpfs", "wekafs", "9p", "virtiofs",
		"glusterfs", "fuse.glusterfs", "fuse.ceph-fuse", "fuse.juicefs",
	}, strings.ToLower(fsType))
}
