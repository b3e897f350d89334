package cached

import (
	"cmp"
	"slices"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// view implements plan.Objects. Each field remembers its answers.
type view struct {
	drivers volume.Drivers

	nodes         func() map[string]*v1.Node
	namespaces    func() map[string]*v1.Namespace
	csiDrivers    func() map[string]*storagev1.CSIDriver
	hasNFSVolumes func() bool
	allVolumes    func() []*v1.PersistentVolume

	namespace   func(string) *v1.Namespace
	csiNode     func(string) *storagev1.CSINode
	class       func(string) *storagev1.StorageClass
	volume      func(string) *v1.PersistentVolume
	pod         func(types.NamespacedName) *v1.Pod
	claim       func(types.NamespacedName) *v1.PersistentVolumeClaim
	statefulSet func(types.NamespacedName) *appsv1.StatefulSet

	podsOn, podsIn, repellingPods func(string) []*v1.Pod
	users                         func(*v1.PersistentVolume) []*v1.Pod
	attachmentsOn                 func(string) []*storagev1.VolumeAttachment
	volumesWith                   func(string) []*v1.PersistentVolume
}

// View returns the objects for one plan. It reads a cache when it is first asked, and repeats that answer afterwards, so
// that an object does not change in the middle of a plan. It is not safe for concurrent use.
func (c *Caches) View() plan.Objects {
	return &view{
		drivers: c.drivers,

		nodes:         sync.OnceValue(func() map[string]*v1.Node { return byName(list(c.nodes.List)) }),
		namespaces:    sync.OnceValue(func() map[string]*v1.Namespace { return byName(list(c.namespaces.List)) }),
		csiDrivers:    sync.OnceValue(func() map[string]*storagev1.CSIDriver { return byName(list(c.csiDrivers.List)) }),
		hasNFSVolumes: sync.OnceValue(c.hasNFSVolumes),
		allVolumes:    sync.OnceValue(func() []*v1.PersistentVolume { return list(c.volumes.List) }),

		namespace:   Remember(c.Namespace),
		csiNode:     Remember(c.CSINode),
		class:       Remember(c.Class),
		volume:      Remember(c.Volume),
		pod:         Remember(c.Pod),
		claim:       Remember(c.Claim),
		statefulSet: Remember(c.StatefulSet),

		podsOn:        Remember(c.podsByNode),
		podsIn:        Remember(func(namespace string) []*v1.Pod { return list(c.pods.Pods(namespace).List) }),
		repellingPods: Remember(c.repellingPods),
		users:         Remember(func(pv *v1.PersistentVolume) []*v1.Pod { return sorted(c.Users(pv)) }),
		attachmentsOn: Remember(c.attachmentsByNode),
		volumesWith:   Remember(func(handle string) []*v1.PersistentVolume { return sorted(c.volumesByHandle(handle)) }),
	}
}

// Remember returns a function that calls read once for each key, and then repeats that answer.
func Remember[K comparable, V any](read func(K) V) func(K) V {
	answers := map[K]V{}
	return func(key K) V {
		answer, known := answers[key]
		if !known {
			answer = read(key)
			answers[key] = answer
		}
		return answer
	}
}

func list[T any](lister func(labels.Selector) ([]T, error)) []T {
	all, _ := lister(labels.Everything()) // listers do not fail
	return all
}

func byName[T metav1.Object](objects []T) map[string]T {
	named := make(map[string]T, len(objects))
	for _, object := range objects {
		named[object.GetName()] = object
	}
	return named
}

func sorted[T metav1.Object](objects []T) []T {
	slices.SortFunc(objects, func(a, b T) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return objects
}

func (v *view) Nodes() map[string]*v1.Node                  { return v.nodes() }
func (v *view) Namespaces() map[string]*v1.Namespace        { return v.namespaces() }
func (v *view) CSIDrivers() map[string]*storagev1.CSIDriver { return v.csiDrivers() }
func (v *view) AllVolumes() []*v1.PersistentVolume          { return v.allVolumes() }

func (v *view) CSIDriver(name string) *storagev1.CSIDriver { return v.csiDrivers()[name] }
func (v *view) Namespace(name string) *v1.Namespace        { return v.namespace(name) }
func (v *view) CSINode(name string) *storagev1.CSINode     { return v.csiNode(name) }
func (v *view) Class(name string) *storagev1.StorageClass  { return v.class(name) }
func (v *view) Volume(name string) *v1.PersistentVolume    { return v.volume(name) }

func (v *view) Pod(name types.NamespacedName) *v1.Pod                     { return v.pod(name) }
func (v *view) Claim(name types.NamespacedName) *v1.PersistentVolumeClaim { return v.claim(name) }
func (v *view) StatefulSet(name types.NamespacedName) *appsv1.StatefulSet { return v.statefulSet(name) }

func (v *view) PodsOn(node string) []*v1.Pod      { return v.podsOn(node) }
func (v *view) PodsIn(namespace string) []*v1.Pod { return v.podsIn(namespace) }
func (v *view) PodsRepelling() []*v1.Pod          { return v.repellingPods("") }

func (v *view) AttachmentsOn(node string) []*storagev1.VolumeAttachment { return v.attachmentsOn(node) }

func (v *view) Users(pv *v1.PersistentVolume) []*v1.Pod {
	if pv.Spec.ClaimRef == nil {
		return nil
	}
	return v.users(pv)
}

func (v *view) HasNFSVolumes() bool { return v.hasNFSVolumes() }

func (v *view) VolumesWith(handle volume.Handle) []*v1.PersistentVolume {
	return v.volumesWith(string(handle))
}

func (v *view) SameVolume(pv *v1.PersistentVolume) []*v1.PersistentVolume {
	if handle := v.drivers.HandleOf(kube.CSISource(pv)); handle != "" {
		return v.VolumesWith(handle)
	}
	return []*v1.PersistentVolume{pv}
}

func (v *view) AnyNode(matches func(*v1.Node) bool) bool {
	for _, node := range v.nodes() {
		if matches(node) {
			return true
		}
	}
	return false
}
