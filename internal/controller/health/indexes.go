package health

import (
	"errors"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// listers read the shared caches. Their results are read-only.
type listers struct {
	pvs      corelisters.PersistentVolumeLister
	claims   corelisters.PersistentVolumeClaimLister
	pods     corelisters.PodLister
	nodes    corelisters.NodeLister
	vas      storagelisters.VolumeAttachmentLister
	csiNodes storagelisters.CSINodeLister

	podsByClaim kube.Index[v1.Pod]
	podsByNode  kube.Index[v1.Pod]
	vasByVolume kube.Index[storagev1.VolumeAttachment]

	hasNFSVolumes func() bool
}

func newListers(caches informers.SharedInformerFactory) (listers, error) {
	core := caches.Core().V1()
	storage := caches.Storage().V1()
	podsByClaim, errClaims := kube.PodsByClaim(core.Pods().Informer())
	podsByNode, errNodes := kube.PodsByNode(core.Pods().Informer())
	vasByVolume, errVolumes := kube.AttachmentsBySource(storage.VolumeAttachments().Informer())
	hasNFSVolumes, errNFS := kube.HasNFSVolumes(core.PersistentVolumes().Informer())

	return listers{
		pvs:      core.PersistentVolumes().Lister(),
		claims:   core.PersistentVolumeClaims().Lister(),
		pods:     core.Pods().Lister(),
		nodes:    core.Nodes().Lister(),
		vas:      storage.VolumeAttachments().Lister(),
		csiNodes: storage.CSINodes().Lister(),

		podsByClaim: podsByClaim,
		podsByNode:  podsByNode,
		vasByVolume: vasByVolume,

		hasNFSVolumes: hasNFSVolumes,
	}, errors.Join(errClaims, errNodes, errVolumes, errNFS)
}

func (l *listers) claim(namespace, name string) *v1.PersistentVolumeClaim {
	claim, _ := l.claims.PersistentVolumeClaims(namespace).Get(name)
	return claim
}

func (l *listers) persistentVolume(name string) *v1.PersistentVolume {
	pv, _ := l.pvs.Get(name)
	return pv
}

// claimOf returns the claim that a PersistentVolume is bound to, or nil.
func (l *listers) claimOf(name string) *v1.PersistentVolumeClaim {
	pv, err := l.pvs.Get(name)
	if err != nil || pv.Spec.ClaimRef == nil {
		return nil
	}

	claim, err := l.claims.PersistentVolumeClaims(pv.Spec.ClaimRef.Namespace).Get(pv.Spec.ClaimRef.Name)
	if err != nil || !areBound(pv, claim) {
		return nil
	}
	return claim
}

// bound reports whether a PersistentVolume is bound, even if its claim is not cached.
func (l *listers) bound(name string) bool {
	pv, err := l.pvs.Get(name)
	return err == nil && pv.Status.Phase == v1.VolumeBound
}

// index holds sorted names by key. Most keys have one name, for which a set would take ten
// times the memory.
type index[K comparable] map[K][]string

func (x index[K]) add(key K, name string) {
	if i, found := slices.BinarySearch(x[key], name); !found {
		x[key] = slices.Insert(x[key], i, name)
	}
}

func (x index[K]) remove(key K, name string) {
	if i, found := slices.BinarySearch(x[key], name); found {
		x[key] = slices.Delete(x[key], i, i+1)
	}
	if len(x[key]) == 0 {
		delete(x, key)
	}
}

// volumes indexes the driver's bound PersistentVolumes. Several may share a handle, for example one
// export used in many namespaces.
type volumes struct {
	handles map[string]volume.Handle
	names   index[volume.Handle]
}

func newVolumes() *volumes {
	return &volumes{handles: map[string]volume.Handle{}, names: index[volume.Handle]{}}
}

// set records the handle of a PersistentVolume; "" removes it. It returns the handle that lost its last
// PersistentVolume, if any.
func (v *volumes) set(name string, handle volume.Handle) (lost volume.Handle) {
	if old, ok := v.handles[name]; ok && old != handle {
		delete(v.handles, name)
		v.names.remove(old, name)
		if len(v.names[old]) == 0 {
			lost = old
		}
	}

	if handle == "" {
		return lost
	}
	v.handles[name] = handle
	v.names.add(handle, name)
	return lost
}

func (v *volumes) of(handle volume.Handle) []string { return slices.Clone(v.names[handle]) }

// boundHandle is handleOf for a bound PersistentVolume, and "" for any other.
func boundHandle(drivers volume.Drivers, pv *v1.PersistentVolume) volume.Handle {
	if pv == nil || pv.Status.Phase != v1.VolumeBound {
		return ""
	}
	return handleOf(drivers, pv)
}

// handleOf returns the handle of a native or migrated PersistentVolume of the driver, or "".
func handleOf(drivers volume.Drivers, pv *v1.PersistentVolume) volume.Handle {
	return drivers.HandleOf(kube.CSISource(pv))
}

// attachment is a VolumeAttachment with its volume handle resolved.
type attachment struct {
	key      volume.Key
	pv       string
	attached bool
}

// attachments has the driver's VolumeAttachments as the event loop last handled them. An informer index
// cannot replace it: the handle is needed after the VolumeAttachment or its PersistentVolume has left
// the cache.
type attachments struct {
	byName map[string]attachment
	byNode index[string]
}

func newAttachments() *attachments {
	return &attachments{byName: map[string]attachment{}, byNode: index[string]{}}
}

func (a *attachments) put(name string, at attachment) {
	a.remove(name)
	a.byName[name] = at
	a.byNode.add(at.key.Node, name)
}

// remove drops a VolumeAttachment. last is true if it was the only one of its volume and node.
func (a *attachments) remove(name string) (key volume.Key, last bool) {
	old, known := a.byName[name]
	if !known {
		return volume.Key{}, false
	}

	delete(a.byName, name)
	a.byNode.remove(old.key.Node, name)
	return old.key, !slices.ContainsFunc(a.byNode[old.key.Node], func(other string) bool { return a.byName[other].key == old.key })
}

// nodesByHandle lists the nodes that each volume is attached to.
func (a *attachments) nodesByHandle() index[volume.Handle] {
	nodes := make(index[volume.Handle], len(a.byName))
	for _, at := range a.byName {
		if at.attached {
			nodes.add(at.key.Handle, at.key.Node)
		}
	}
	return nodes
}

// on lists what is attached to the node, in a fixed order.
func (a *attachments) on(node string) []attachment {
	var list []attachment
	for _, name := range a.byNode[node] {
		if at := a.byName[name]; at.attached {
			list = append(list, at)
		}
	}
	return list
}

// sourceOf returns the name of a VolumeAttachment's PersistentVolume, or the handle of its inline
// volume if that belongs to the driver.
func sourceOf(drivers volume.Drivers, va *storagev1.VolumeAttachment) (pv string, inline volume.Handle) {
	if name := va.Spec.Source.PersistentVolumeName; name != nil {
		return *name, ""
	}
	if spec := va.Spec.Source.InlineVolumeSpec; spec != nil {
		return "", drivers.HandleOf(spec.CSI)
	}
	return "", ""
}
