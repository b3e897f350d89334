package health

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// listers read the shared caches; what they return is never changed.
type listers struct {
	pvs      corelisters.PersistentVolumeLister
	claims   corelisters.PersistentVolumeClaimLister
	pods     corelisters.PodLister
	nodes    corelisters.NodeLister
	vas      storagelisters.VolumeAttachmentLister
	csiNodes storagelisters.CSINodeLister
	leases   coordinationlisters.LeaseLister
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
	if err != nil || !claims(pv, claim) {
		return nil
	}
	return claim
}

// bound reports whether the PersistentVolume is bound to a claim, shown in the
// cache or not.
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

// volumes knows the driver's bound PersistentVolumes by name and by handle. One
// handle may have several: people bind one export to many namespaces.
type volumes struct {
	handles map[string]volume.Handle
	names   index[volume.Handle]
}

func newVolumes() *volumes {
	return &volumes{handles: map[string]volume.Handle{}, names: index[volume.Handle]{}}
}

// set notes that the PersistentVolume stands for the handle, "" for none of
// ours. It returns the handle that lost its last PersistentVolume, if any.
func (v *volumes) set(name string, handle volume.Handle) (lost volume.Handle) {
	if old, ok := v.handles[name]; ok && old != handle {
		delete(v.handles, name)
		if v.names.remove(old, name); len(v.names[old]) == 0 {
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

// boundHandle is the handle of a PersistentVolume of the driver that is bound
// to a claim, else "".
func boundHandle(driver string, pv *v1.PersistentVolume) volume.Handle {
	if pv == nil || pv.Status.Phase != v1.VolumeBound {
		return ""
	}
	return handleOf(driver, pv)
}

// handleOf is the handle of a PersistentVolume of the driver, also of one that was
// migrated to it from an in-tree plugin, else "".
func handleOf(driver string, pv *v1.PersistentVolume) volume.Handle {
	source := kube.CSISource(pv)
	if source == nil || source.Driver != driver {
		return ""
	}
	return volume.Handle(source.VolumeHandle)
}

// attachment is a VolumeAttachment of the driver, as far as it matters here.
type attachment struct {
	key      volume.Key
	pv       string
	attached bool
}

// attachments knows the driver's VolumeAttachments, by name, node and handle.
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

// sourceOf tells which volume a VolumeAttachment is about: a PersistentVolume by
// name, or an inline one by its handle where it is of the driver.
func sourceOf(driver string, va *storagev1.VolumeAttachment) (pv string, inline volume.Handle) {
	if name := va.Spec.Source.PersistentVolumeName; name != nil {
		return *name, ""
	}
	if spec := va.Spec.Source.InlineVolumeSpec; spec != nil && spec.CSI != nil && spec.CSI.Driver == driver {
		return "", volume.Handle(spec.CSI.VolumeHandle)
	}
	return "", ""
}
