package move

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A shared disk is a volume with a disk filesystem that Kubernetes would mount on several nodes. It is intact only
// for as long as its pods happen to be on one node.

// DiskRisk is how moving a pod could put a shared disk on two nodes. Each risk includes those before it.
type DiskRisk int

const (
	// NoDiskRisk means that the volume is no shared disk, that the pod cannot leave, or that all its pods allow two mounts.
	NoDiskRisk DiskRisk = iota
	// Overlaps means that the successor may mount the disk before the old node has unmounted it.
	Overlaps
	// Scatters means that the successor may start on another node than the disk's other pods.
	Scatters
)

// Describe words the risk for a pod and one of its volumes.
func (risk DiskRisk) Describe(pod *v1.Pod, pv *v1.PersistentVolume) string {
	disk := "PersistentVolume " + pv.Name + " has a disk filesystem that Kubernetes would mount on two nodes at once"
	if risk == Scatters {
		return disk + ", and pod " + PodName(pod) + " may start on another node than the volume's other pods"
	}
	return disk + ", and the successor of pod " + PodName(pod) + " may mount it before the old node has unmounted it"
}

// Mount is what the pod's node has reported about a filesystem. It is zero without a report.
type Mount struct{ OnDisk, OnNetwork bool }

// DiskRiskOf returns the risk for one claim of a pod that leaves its node. The claim may be nil.
func (r Reader) DiskRiskOf(pod *v1.Pod, claim *v1.PersistentVolumeClaim, mount Mount) DiskRisk {
	pv := r.VolumeOf(claim)
	node := pod.Spec.NodeName
	if pv == nil || !r.isSharedDisk(claim, pv, node, mount) {
		return NoDiskRisk
	}
	if !r.needsDisk(pod, node) || r.IsConfined(pod) {
		return NoDiskRisk
	}

	users := r.diskUsers(pv, node)
	switch {
	case !needsOneMount(pod) && !slices.ContainsFunc(users, needsOneMount):
		return NoDiskRisk
	case slices.ContainsFunc(users, func(user *v1.Pod) bool { return user.UID != pod.UID }):
		return Scatters
	default:
		return Overlaps
	}
}

// WorstDiskRiskOf returns the highest risk among a pod's claims, without a report of its node.
func (r Reader) WorstDiskRiskOf(pod *v1.Pod) (worst DiskRisk) {
	for _, claim := range r.ClaimsOf(pod) {
		worst = max(worst, r.DiskRiskOf(pod, claim, Mount{}))
	}
	return worst
}

// LooksLikeSharedDisk reports whether a PersistentVolume alone describes a shared disk. It is for a caller that has no
// Reader.
func LooksLikeSharedDisk(pv *v1.PersistentVolume) bool {
	return !volume.Exclusive(pv) && isWritableFilesystem(pv) && NamesDiskFilesystem(pv)
}

func needsOneMount(pod *v1.Pod) bool { return !Allows(pod, volume.AnnotationAllowUnsafe) }

// isSharedDisk reports whether a volume is a shared disk. The node's report counts before the PersistentVolume's spec.
func (r Reader) isSharedDisk(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, node string, mount Mount) bool {
	// The VolumeAttachment keeps such a volume on one node. Without one, nothing enforces ReadWriteOnce.
	if volume.Exclusive(pv) && !r.isUnattached(pv) {
		return false
	}

	if !isWritableFilesystem(pv) || r.IsOnNetwork(claim, pv, mount) {
		return false
	}
	return mount.OnDisk || NamesDiskFilesystem(pv) || r.isMountedAsDisk(pv, node)
}

// isMountedAsDisk reports whether a monitor of a node has found a disk filesystem on a volume. Its report outlasts the node.
func (r Reader) isMountedAsDisk(pv *v1.PersistentVolume, node string) bool {
	source := kube.CSISource(pv)
	if source == nil {
		return false
	}

	disk := volume.DiskID(source.Driver, source.VolumeHandle)
	return slices.ContainsFunc(volume.NodeReportsOf(r.CSINode(node)), func(report volume.NodeReport) bool { return slices.Contains(report.Disks, disk) })
}

func (r Reader) isUnattached(pv *v1.PersistentVolume) bool {
	driver, attaches := r.DriverOf(pv)
	return driver != "" && !attaches
}

// IsOnNetwork reports whether the node, the claim or the StorageClass marks a volume as a network filesystem.
// The first of them that has an answer decides.
func (r Reader) IsOnNetwork(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume, mount Mount) bool {
	if mount != (Mount{}) {
		return mount.OnNetwork
	}

	declared := claim.Annotations[volume.AnnotationNetworkFilesystem]
	// A class may serve disks to its other claims.
	if class := r.Class(pv.Spec.StorageClassName); class != nil && !volume.Exclusive(pv) {
		declared = cmp.Or(declared, class.Annotations[volume.AnnotationNetworkFilesystem])
	}
	return declared == "true"
}

// diskUsers lists the pods, on any node or none, that need a disk once its pods have left a node.
func (r Reader) diskUsers(disk *v1.PersistentVolume, node string) (users []*v1.Pod) {
	for _, pv := range r.SameVolume(disk) {
		// The scheduler starts only one pod of a ReadWriteOncePod claim.
		if pv.Spec.ClaimRef != nil && !slices.Contains(pv.Spec.AccessModes, v1.ReadWriteOncePod) {
			users = append(users, r.Users(pv)...)
		}
	}
	return slices.DeleteFunc(users, func(pod *v1.Pod) bool { return !r.needsDisk(pod, node) })
}

// needsDisk reports whether a pod, or a successor that does not exist yet, uses its volumes after a move off a
// node. A ReplicaSet replaces a pod as soon as it is being deleted, and a StatefulSet only once it is gone.
func (r Reader) needsDisk(pod *v1.Pod, node string) bool {
	if kube.Finished(pod) {
		return IsOwnedBy(pod, "StatefulSet") && !r.isScaledAway(pod)
	}

	getsNoSuccessor := pod.DeletionTimestamp != nil && IsOwnedBy(pod, "ReplicaSet") || r.isScaledAway(pod)
	return !getsNoSuccessor || pod.Spec.NodeName != node
}

// IsConfined reports whether no other node can run a successor of the pod.
func (r Reader) IsConfined(pod *v1.Pod) bool {
	if metav1.GetControllerOfNoCopy(pod) == nil || CheckOwner(pod).Reason != "" {
		return true
	}

	required := nodeaffinity.GetRequiredNodeAffinity(pod)
	pvs := r.VolumesOf(pod)
	return !r.AnyNode(func(node *v1.Node) bool {
		matches, _ := required.Match(node) // the scheduler, too, takes an invalid term for no match
		candidate := matches && node.Name != pod.Spec.NodeName
		return candidate && !slices.ContainsFunc(pvs, func(pv *v1.PersistentVolume) bool { return volumehelpers.CheckNodeAffinity(pv, node.Labels) != nil })
	})
}
