package move

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Objects finds the objects around a pod, in a snapshot, in caches or on the API server. A missing one is nil.
type Objects interface {
	Pod(types.NamespacedName) *v1.Pod
	Claim(types.NamespacedName) *v1.PersistentVolumeClaim
	Volume(name string) *v1.PersistentVolume
	Class(name string) *storagev1.StorageClass
	CSIDriver(name string) *storagev1.CSIDriver
	CSINode(name string) *storagev1.CSINode
	StatefulSet(types.NamespacedName) *appsv1.StatefulSet
	Namespace(name string) *v1.Namespace
	// SameVolume returns the PersistentVolumes that are known to refer to the volume of one, including that one.
	SameVolume(*v1.PersistentVolume) []*v1.PersistentVolume
	// Users returns the pods, on any node or none, that name the claim in a claimRef.
	Users(*v1.PersistentVolume) []*v1.Pod
	// AnyNode reports whether a node matches.
	AnyNode(matches func(*v1.Node) bool) bool
}

// Reader answers the questions about a pod that need other objects. All packages ask it, so that they agree.
type Reader struct {
	Objects
	// OptIn is --failover-scope=opt-in.
	OptIn bool
}

// WithNodes returns a Reader that finds the nodes in a list. It saves listing them for each of many pods.
func (r Reader) WithNodes(nodes []*v1.Node) Reader {
	r.Objects = listedNodes{Objects: r.Objects, nodes: nodes}
	return r
}

type listedNodes struct {
	Objects
	nodes []*v1.Node
}

func (l listedNodes) AnyNode(matches func(*v1.Node) bool) bool {
	return slices.ContainsFunc(l.nodes, matches)
}

// ClaimsOf returns the claims of a pod that exist, by name.
func (r Reader) ClaimsOf(pod *v1.Pod) (claims []*v1.PersistentVolumeClaim) {
	for _, name := range slices.Sorted(maps.Values(kube.ClaimNames(pod))) {
		if claim := r.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: name}); claim != nil {
			claims = append(claims, claim)
		}
	}
	return claims
}

// VolumeOf returns the PersistentVolume of a claim, or nil. The claim may be nil.
func (r Reader) VolumeOf(claim *v1.PersistentVolumeClaim) *v1.PersistentVolume {
	if claim == nil {
		return nil
	}

	pv := r.Volume(claim.Spec.VolumeName)
	if pv == nil || kube.BindingOf(pv, claim) == kube.ToOtherClaim {
		return nil
	}
	return pv
}

// VolumesOf returns the PersistentVolumes of a pod's bound claims.
func (r Reader) VolumesOf(pod *v1.Pod) (pvs []*v1.PersistentVolume) {
	for _, claim := range r.ClaimsOf(pod) {
		if pv := r.VolumeOf(claim); pv != nil {
			pvs = append(pvs, pv)
		}
	}
	return pvs
}

// DriverOf returns the driver that has a volume, and whether it attaches the volume. The name is empty for a volume
// without a driver, such as a local one, and for nil.
func (r Reader) DriverOf(pv *v1.PersistentVolume) (name string, attaches bool) {
	source := kube.CSISource(pv)
	if source == nil {
		return "", false
	}
	return source.Driver, kube.AttachRequired(source.Driver, r.CSIDriver(source.Driver))
}

// StatefulSetOf names the pod's StatefulSet. It is zero for other pods.
func StatefulSetOf(pod *v1.Pod) types.NamespacedName {
	if !IsOwnedBy(pod, "StatefulSet") {
		return types.NamespacedName{}
	}
	return types.NamespacedName{Namespace: pod.Namespace, Name: metav1.GetControllerOfNoCopy(pod).Name}
}
