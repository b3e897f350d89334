package plan

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// reader answers questions about the pods of the snapshot.
func (c *clusterView) reader() move.Reader {
	return move.Reader{Objects: snapshotObjects{c}, OptIn: c.Policy.Scope == ScopeOptIn}
}

func checkScope(c *clusterView, p *podView) move.Finding {
	return c.reader().CheckScope(p.pod, p.owningPod())
}

func (p *podView) owningPod() *v1.Pod {
	if !p.isOwned() {
		return nil
	}
	return p.owner.pod
}

// snapshotObjects implements move.Objects.
type snapshotObjects struct{ c *clusterView }

func (o snapshotObjects) Pod(name types.NamespacedName) *v1.Pod { return o.c.podNamed(name) }

func (o snapshotObjects) Claim(name types.NamespacedName) *v1.PersistentVolumeClaim {
	return o.c.Claims[name]
}

func (o snapshotObjects) StatefulSet(name types.NamespacedName) *appsv1.StatefulSet {
	return o.c.StatefulSets[name]
}

func (o snapshotObjects) Volume(name string) *v1.PersistentVolume   { return o.c.Volumes[name] }
func (o snapshotObjects) CSINode(name string) *storagev1.CSINode    { return o.c.CSINodes[name] }
func (o snapshotObjects) Class(name string) *storagev1.StorageClass { return o.c.Classes[name] }
func (o snapshotObjects) Namespace(name string) *v1.Namespace       { return o.c.Namespaces[name] }
func (o snapshotObjects) Driver(name string) *storagev1.CSIDriver   { return o.c.CSIDrivers[name] }
func (o snapshotObjects) Users(pv *v1.PersistentVolume) []*v1.Pod   { return o.c.podsOf(pv) }

func (o snapshotObjects) SameVolume(pv *v1.PersistentVolume) []*v1.PersistentVolume {
	if handle, ours := handleOf(pv, o.c.drivers); ours {
		return o.c.pvByHandle[handle]
	}
	return []*v1.PersistentVolume{pv}
}

func (o snapshotObjects) AnyNode(matches func(*v1.Node) bool) bool {
	return slices.ContainsFunc(o.c.nodeNames, func(name string) bool { return matches(o.c.Nodes[name]) })
}
