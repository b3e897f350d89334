package failover

import (
	"cmp"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A shared disk is a volume with a disk filesystem that Kubernetes would mount on several nodes. It is intact only
// for as long as its pods happen to be on one node.

// noteSharedDisks notes how moving a pod could put one of its disks on two nodes. The disks of other drivers
// count too, because they move with the pod.
func (p *podView) noteSharedDisks(c *clusterView) {
	for _, u := range p.uses {
		needed := isSharedDisk(c, u, p.pod.Spec.NodeName) && needsDisk(p.pod, p.pod.Spec.NodeName)
		if !needed || isConfined(c, p) {
			continue
		}
		users := diskUsers(c, u, p.pod.Spec.NodeName)
		if allowsTwoMounts(p.pod) && !slices.ContainsFunc(users, func(pod *v1.Pod) bool { return !allowsTwoMounts(pod) }) {
			continue
		}
		disk := fmt.Sprintf("PersistentVolume %s has a disk filesystem that Kubernetes would mount on two nodes at once", u.PV.Name)
		p.facts.Overlaps = fmt.Sprintf("%s, and the successor of pod %s may mount it before the old node has unmounted it", disk, move.PodName(p.pod))
		if !u.Ours {
			p.facts.Unfenced = cmp.Or(p.facts.Unfenced, p.facts.Overlaps)
		}
		if slices.ContainsFunc(users, func(pod *v1.Pod) bool { return pod.UID != p.pod.UID }) {
			p.facts.Scatters = fmt.Sprintf("%s, and pod %s may start on another node than the volume's other pods", disk, move.PodName(p.pod))
		}
	}
}

func allowsTwoMounts(pod *v1.Pod) bool { return move.Allows(pod, volume.AnnotationAllowUnsafe) }

// isSharedDisk trusts what the node has reported over what the PersistentVolume says.
func isSharedDisk(c *clusterView, u use, node string) bool {
	if u.PV == nil {
		return false
	}
	unattached := u.handle != "" && c.isUnattached(u.handle)
	if volume.Exclusive(u.PV) && !unattached {
		return false
	}
	if !move.IsWritableFilesystem(u.PV) || isOnNetwork(c, u, node) {
		return false
	}
	return c.verdicts[u.on(node)].OnDisk || move.NamesDiskFilesystem(u.PV)
}

// isOnNetwork reports whether the node, the claim or the StorageClass says that a volume is a network filesystem.
// The first of them to say anything decides.
func isOnNetwork(c *clusterView, u use, node string) bool {
	if v := c.verdicts[u.on(node)]; v.OnNetwork || v.OnDisk {
		return v.OnNetwork
	}
	declared := c.Claims[u.claim].Annotations[volume.AnnotationNetworkFilesystem]
	// A class may serve disks to its other claims.
	if class := c.Classes[u.PV.Spec.StorageClassName]; class != nil && !volume.Exclusive(u.PV) {
		declared = cmp.Or(declared, class.Annotations[volume.AnnotationNetworkFilesystem])
	}
	return declared == "true"
}

// diskUsers lists the pods, on any node or none, that need a disk once its pods have left a node.
func diskUsers(c *clusterView, u use, node string) (users []*v1.Pod) {
	pvs := []*v1.PersistentVolume{u.PV}
	if u.handle != "" {
		pvs = c.pvByHandle[u.handle]
	}
	for _, pv := range pvs {
		// The scheduler starts only one pod of a ReadWriteOncePod claim.
		if pv.Spec.ClaimRef != nil && !slices.Contains(pv.Spec.AccessModes, v1.ReadWriteOncePod) {
			users = append(users, c.podsOf(pv)...)
		}
	}
	return slices.DeleteFunc(users, func(pod *v1.Pod) bool { return !needsDisk(pod, node) })
}

// needsDisk reports whether a pod, or a successor that does not exist yet, uses its volumes after a move off a
// node. A ReplicaSet replaces a pod as soon as it is being deleted, and a StatefulSet only once it is gone.
func needsDisk(pod *v1.Pod, node string) bool {
	if kube.Finished(pod) {
		return statefulSetOf(pod).Name != ""
	}
	replaced := pod.DeletionTimestamp != nil && move.IsOwnedBy(pod, "ReplicaSet")
	return !replaced || pod.Spec.NodeName != node
}

// isConfined reports whether no other node can run a successor of the pod.
func isConfined(c *clusterView, p *podView) bool {
	if owner := metav1.GetControllerOfNoCopy(p.pod); owner == nil || move.CheckOwner(p.pod).Reason != "" {
		return true
	}
	required := nodeaffinity.GetRequiredNodeAffinity(p.pod)
	return !slices.ContainsFunc(c.nodeNames, func(name string) bool {
		node := c.Nodes[name]
		matches, _ := required.Match(node) // the scheduler, too, takes an invalid term for no match
		candidate := matches && name != p.pod.Spec.NodeName
		return candidate && !slices.ContainsFunc(p.uses, func(u use) bool {
			return u.PV != nil && volumehelpers.CheckNodeAffinity(u.PV, node.Labels) != nil
		})
	})
}
