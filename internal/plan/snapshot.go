package plan

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Snapshot is the input of a plan. It is read-only: the objects belong to the informers' caches.
type Snapshot struct {
	Policy Policy
	// Started is when this process began to lead.
	Started  time.Time
	Verdicts []volume.Verdict
	// Overdue are the nodes that no longer renew their Leases, sorted.
	Overdue  []string
	Evidence volume.NodeEvidence
	// Failed are the nodes that are confirmed not to respond.
	Failed []string

	// Fences are in the order in which they are tried, with their obstacles on the failed nodes. Those of sidecars come
	// first, and a machine fence last. A volume has the first storage fence that covers it.
	Fences []volume.FenceOffer
	// Sidecars has the drivers that are left to an ha-sidecar beside them.
	Sidecars map[string]bool

	CSIDrivers map[string]*storagev1.CSIDriver
	Nodes      map[string]*v1.Node
	CSINodes   map[string]*storagev1.CSINode
	Namespaces map[string]*v1.Namespace
	// StatefulSets holds those of the pods below. Only their metadata is used.
	StatefulSets map[types.NamespacedName]*appsv1.StatefulSet
	// Classes holds the StorageClasses by name.
	Classes map[string]*storagev1.StorageClass
	// Volumes holds, by name, the PersistentVolumes of the verdicts, and those
	// that the pods and attachments below refer to.
	Volumes map[string]*v1.PersistentVolume
	Claims  map[types.NamespacedName]*v1.PersistentVolumeClaim
	// Pods and Attachments are by node, for the nodes that a verdict names, that are not Ready, held or set aside, and those on which
	// a pod waits for a failed node's volume. All unscheduled pods are under "".
	Pods        map[string][]*v1.Pod
	Attachments map[string][]*storagev1.VolumeAttachment
	// Cluster checks where pods can run. It reads objects that the maps omit on demand, mainly the pods of
	// other nodes. If it is nil, the maps hold the whole cluster.
	Cluster *placement.Cluster
	// PodsOfClaim lists the pods of a claim on all nodes. If it is nil, Pods has them all.
	PodsOfClaim func(types.NamespacedName) []*v1.Pod
	// PodNamed returns a pod on any node or none, or nil. If it is nil, Pods has them all.
	PodNamed func(types.NamespacedName) *v1.Pod
	// AllVolumes lists the PersistentVolumes of the cluster. If it is nil, Volumes has them all.
	AllVolumes func() []*v1.PersistentVolume
	// IsMonitored reports whether a node monitor checks the volumes of a node. If it is nil, all nodes count as monitored.
	IsMonitored func(node string) bool

	Memory Memory
}

// cluster returns Cluster, or one that has only the objects of the snapshot.
func (s *Snapshot) cluster() *placement.Cluster {
	if s.Cluster != nil {
		return s.Cluster
	}
	return placement.New(&placement.Static{
		ByName: s.Nodes, Spaces: s.Namespaces, CSINodes: s.CSINodes, Claims: s.Claims, Volumes: s.Volumes, Attachments: s.Attachments, Pods: s.Pods,
	})
}

// podNamed returns a pod on any node or none, or nil.
func (s *Snapshot) podNamed(name types.NamespacedName) *v1.Pod {
	if s.PodNamed != nil {
		return s.PodNamed(name)
	}

	for _, pods := range s.Pods {
		for _, pod := range pods {
			if pod.Namespace == name.Namespace && pod.Name == name.Name {
				return pod
			}
		}
	}
	return nil
}

// allVolumes lists the PersistentVolumes of the cluster, in no order.
func (s *Snapshot) allVolumes() []*v1.PersistentVolume {
	if s.AllVolumes != nil {
		return s.AllVolumes()
	}
	return slices.Collect(maps.Values(s.Volumes))
}

// podsOf lists the pods that use the claim of a PersistentVolume, on any node or none.
func (s *Snapshot) podsOf(pv *v1.PersistentVolume) (users []*v1.Pod) {
	if s.PodsOfClaim != nil {
		return s.PodsOfClaim(kube.ClaimOf(pv))
	}
	for _, pods := range s.Pods {
		for _, pod := range pods {
			if namesClaim(pod, pv.Spec.ClaimRef) {
				users = append(users, pod)
			}
		}
	}
	return users
}
