package hacontroller

import (
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// caches are used to find objects. Decisions to act on them use live reads.
type caches struct {
	pods   cache.SharedIndexInformer
	claims cache.SharedIndexInformer
	vas    cache.SharedIndexInformer
	// Nodes and PersistentVolumes are not watched in standalone mode.
	nodes      cache.SharedIndexInformer
	nodeLister corelisters.NodeLister
	pvLister   corelisters.PersistentVolumeLister
	pvs        cache.SharedIndexInformer

	vasByNode  kube.Index[storagev1.VolumeAttachment]
	podsByNode kube.Index[v1.Pod]
	// pendingPods has, under "", the pods that have a node and do not run yet.
	pendingPods kube.Index[v1.Pod]
	// markedPods has, by namespace, the pods that ha-sidecar has marked Ready.
	markedPods kube.Index[v1.Pod]
	// stoppedPods has, by node, the pods that have ended at the deadline of a move. podsByNode omits them.
	stoppedPods kube.Index[v1.Pod]
	// These exist only in standalone mode: an index with a key for each volume is large.
	podsByClaim kube.Index[v1.Pod]
	claimsByPV  kube.Index[v1.PersistentVolumeClaim]
	vasBySource kube.Index[storagev1.VolumeAttachment]
}

func newCaches(factory informers.SharedInformerFactory, withTargets bool) (caches, error) {
	c := caches{
		pods:   factory.Core().V1().Pods().Informer(),
		claims: factory.Core().V1().PersistentVolumeClaims().Informer(),
		vas:    factory.Storage().V1().VolumeAttachments().Informer(),
	}

	var errs [8]error
	c.vasByNode, errs[0] = kube.AttachmentsByNode(c.vas)
	c.podsByNode, errs[5] = kube.PodsByNode(c.pods)
	c.pendingPods, errs[1] = kube.NewIndex(c.pods, "hacontroller/pending", func(pod *v1.Pod) []string {
		if pod.Spec.NodeName != "" && pod.Status.Phase == v1.PodPending {
			return []string{""}
		}
		return nil
	})
	c.markedPods, errs[6] = kube.NewIndex(c.pods, "hacontroller/marked", func(pod *v1.Pod) []string {
		if kube.IsMarkedReady(pod) {
			return []string{pod.Namespace}
		}
		return nil
	})
	c.stoppedPods, errs[7] = kube.NewIndex(c.pods, "hacontroller/stopped", indexStoppedPod)

	if withTargets {
		c.nodes = factory.Core().V1().Nodes().Informer()
		c.nodeLister = factory.Core().V1().Nodes().Lister()
		c.pvs = factory.Core().V1().PersistentVolumes().Informer()
		c.pvLister = factory.Core().V1().PersistentVolumes().Lister()
	} else {
		c.vasBySource, errs[2] = kube.AttachmentsBySource(c.vas)
		c.podsByClaim, errs[3] = kube.PodsByClaim(c.pods)
		c.claimsByPV, errs[4] = kube.NewIndex(c.claims, "hacontroller/pv", func(claim *v1.PersistentVolumeClaim) []string {
			if claim.Spec.VolumeName == "" {
				return nil
			}
			return []string{claim.Spec.VolumeName}
		})
	}

	if err := errors.Join(errs[:]...); err != nil {
		return caches{}, fmt.Errorf("hacontroller: indexing an informer: %w", err)
	}
	return c, nil
}

// stripManagedFields saves memory in the controller's own informers.
func stripManagedFields(obj any) (any, error) {
	// Avoid needless writes: a fake clientset shares its objects.
	if o, ok := obj.(metav1.Object); ok && len(o.GetManagedFields()) > 0 {
		o.SetManagedFields(nil)
	}
	return obj, nil
}

// pvOf returns the name of va's PersistentVolume, or "" for an inline volume.
func pvOf(va *storagev1.VolumeAttachment) string {
	return ptr.Deref(va.Spec.Source.PersistentVolumeName, "")
}

// attachments lists the driver's VolumeAttachments on node.
func (hac *HAController) attachments(node string) []*storagev1.VolumeAttachment {
	return slices.DeleteFunc(hac.caches.vasByNode(node), func(va *storagev1.VolumeAttachment) bool {
		return !hac.handles(va)
	})
}

// handles reports whether a VolumeAttachment is this controller's to move. If its driver has a sidecar, that sidecar moves
// it, and finishes its own fence records. But one with our finalizer is always ours, because no other controller would
// remove that finalizer.
func (hac *HAController) handles(va *storagev1.VolumeAttachment) bool {
	if hac.drivers.Name() == "" || hac.fences.pinnerOf(va) != nil {
		return true
	}
	return hac.drivers.Has(va.Spec.Attacher) && !hac.drivers.HasSidecar(va.Spec.Attacher)
}

// cachedUIDs returns the UIDs of node's pods, and of the driver's VolumeAttachments on it.
func (hac *HAController) cachedUIDs(node string) sets.Set[types.UID] {
	uids := sets.New[types.UID]()
	for _, va := range hac.attachments(node) {
		uids.Insert(va.UID)
	}
	for _, pod := range slices.Concat(hac.caches.podsByNode(node), hac.caches.stoppedPods(node)) {
		uids.Insert(pod.UID)
	}
	return uids
}

// attachedVolumes returns the PersistentVolumes that have a VolumeAttachment on node. One that is left to a
// sidecar is attached all the same.
func (hac *HAController) attachedVolumes(node string) sets.Set[string] {
	pvs := sets.New[string]()
	for _, va := range hac.caches.vasByNode(node) {
		if hac.drivers.Has(va.Spec.Attacher) {
			pvs.Insert(pvOf(va))
		}
	}
	return pvs
}

// volumesOf returns the PersistentVolumes that pod uses.
func (hac *HAController) volumesOf(pod *v1.Pod) sets.Set[string] {
	pvs := sets.New[string]()
	for _, name := range kube.ClaimNames(pod) {
		pvs.Insert(hac.volumeOfClaim(pod.Namespace, name))
	}
	return pvs.Delete("")
}

// volumeOfClaim returns the PersistentVolume of a claim, or "". Bindings never change, so the cache suffices.
// A claim can name any PersistentVolume, so one that is bound to another claim does not count.
func (hac *HAController) volumeOfClaim(namespace, name string) string {
	obj, _, _ := hac.caches.claims.GetIndexer().GetByKey(namespace + "/" + name)
	claim, ok := obj.(*v1.PersistentVolumeClaim)
	if !ok {
		return ""
	}

	if hac.caches.pvLister != nil {
		pv, err := hac.caches.pvLister.Get(claim.Spec.VolumeName)
		if err == nil && slices.Contains([]kube.Binding{kube.ToOtherClaim, kube.ToEarlierClaim}, kube.BindingOf(pv, claim)) {
			return ""
		}
	}
	return claim.Spec.VolumeName
}
