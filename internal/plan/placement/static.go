package placement

import (
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Static implements Objects with maps.
type Static struct {
	ByName      map[string]*v1.Node
	Spaces      map[string]*v1.Namespace
	CSINodes    map[string]*storagev1.CSINode
	CSIDrivers  map[string]*storagev1.CSIDriver
	Claims      map[types.NamespacedName]*v1.PersistentVolumeClaim
	Volumes     map[string]*v1.PersistentVolume
	Attachments map[string][]*storagev1.VolumeAttachment
	// Pods are all pods by the node that they are bound to.
	Pods map[string][]*v1.Pod

	byNamespace map[string][]*v1.Pod
	repelling   []*v1.Pod
}

// Nodes implements Objects, as the other methods do.
func (s *Static) Nodes() map[string]*v1.Node { return s.ByName }

// Namespaces lists the namespaces by name.
func (s *Static) Namespaces() map[string]*v1.Namespace { return s.Spaces }

// CSINode returns the CSINode of a node.
func (s *Static) CSINode(node string) *storagev1.CSINode { return s.CSINodes[node] }

// CSIDriver returns the CSIDriver of a driver.
func (s *Static) CSIDriver(name string) *storagev1.CSIDriver { return s.CSIDrivers[name] }

// Claim returns a claim.
func (s *Static) Claim(key types.NamespacedName) *v1.PersistentVolumeClaim { return s.Claims[key] }

// Volume returns a PersistentVolume.
func (s *Static) Volume(name string) *v1.PersistentVolume { return s.Volumes[name] }

// AttachmentsOn lists the VolumeAttachments for a node.
func (s *Static) AttachmentsOn(node string) []*storagev1.VolumeAttachment { return s.Attachments[node] }

// PodsOn lists the pods of a node.
func (s *Static) PodsOn(node string) []*v1.Pod { return s.Pods[node] }

// PodsIn lists the pods of a namespace.
func (s *Static) PodsIn(namespace string) []*v1.Pod {
	s.index()
	return s.byNamespace[namespace]
}

// PodsRepelling lists the pods for which Repels is true.
func (s *Static) PodsRepelling() []*v1.Pod {
	s.index()
	return s.repelling
}

func (s *Static) index() {
	if s.byNamespace != nil {
		return
	}
	s.byNamespace = map[string][]*v1.Pod{}
	for _, pods := range s.Pods {
		for _, pod := range pods {
			s.byNamespace[pod.Namespace] = append(s.byNamespace[pod.Namespace], pod)
			if Repels(pod) {
				s.repelling = append(s.repelling, pod)
			}
		}
	}
}
