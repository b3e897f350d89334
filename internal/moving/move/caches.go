package outage

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// reader answers questions about pods from the caches.
func (t *Tracker) reader() move.Reader {
	return move.Reader{Objects: cachedObjects{t}, OptIn: t.cfg.OptIn}
}

// cachedObjects implements move.Objects.
type cachedObjects struct{ t *Tracker }

// orNil drops the error of a lister, which means that the object is missing.
func orNil[T any](object *T, _ error) *T { return object }

func (o cachedObjects) Claim(name types.NamespacedName) *v1.PersistentVolumeClaim {
	return orNil(o.t.claims.PersistentVolumeClaims(name.Namespace).Get(name.Name))
}

func (o cachedObjects) Volume(name string) *v1.PersistentVolume { return orNil(o.t.volumes.Get(name)) }
func (o cachedObjects) Namespace(name string) *v1.Namespace     { return orNil(o.t.namespaces.Get(name)) }
func (o cachedObjects) Driver(name string) *storagev1.CSIDriver {
	return orNil(o.t.csiDrivers.Get(name))
}

func (o cachedObjects) Class(name string) *storagev1.StorageClass {
	return orNil(o.t.classes.Get(name))
}

func (o cachedObjects) StatefulSet(name types.NamespacedName) *appsv1.StatefulSet {
	obj, _, _ := o.t.cfg.StatefulSets.GetStore().GetByKey(name.String()) // a store does not fail
	set, _ := obj.(*appsv1.StatefulSet)
	return set
}

func (cachedObjects) SameVolume(pv *v1.PersistentVolume) []*v1.PersistentVolume {
	return []*v1.PersistentVolume{pv}
}

func (o cachedObjects) Users(pv *v1.PersistentVolume) []*v1.Pod {
	return o.t.podsOfClaim(pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name)
}

func (o cachedObjects) AnyNode(matches func(*v1.Node) bool) bool {
	nodes, _ := o.t.nodes.List(labels.Everything()) // listers do not fail
	return slices.ContainsFunc(nodes, matches)
}
