package hacontroller

import (
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// The indices carry the package's name: other controllers may index the same
// shared informers.
const (
	vasByNode   = "hacontroller/node"
	pendingPods = "hacontroller/pending"
	// These exist only in standalone mode.
	podsByClaim = "hacontroller/claim"
	claimsByPV  = "hacontroller/pv"
	vasByPV     = "hacontroller/pv"
)

// caches are what is known without asking. They find names; whether to act on
// those is decided by live reads.
type caches struct {
	pods   cache.SharedIndexInformer
	claims cache.SharedIndexInformer
	vas    cache.SharedIndexInformer
	// nodes and pvs are nil when the sender vouches: neither is read then.
	nodes      cache.SharedIndexInformer
	nodeLister corelisters.NodeLister
	pvLister   corelisters.PersistentVolumeLister
	pvs        cache.SharedIndexInformer
}

func newCaches(factory informers.SharedInformerFactory, withTargets bool) (caches, error) {
	c := caches{
		pods:   factory.Core().V1().Pods().Informer(),
		claims: factory.Core().V1().PersistentVolumeClaims().Informer(),
		vas:    factory.Storage().V1().VolumeAttachments().Informer(),
	}
	err := errors.Join(c.pods.AddIndexers(cache.Indexers{pendingPods: indexPendingPod}), c.vas.AddIndexers(cache.Indexers{vasByNode: indexVAByNode}))
	if withTargets {
		c.nodes = factory.Core().V1().Nodes().Informer()
		c.nodeLister = factory.Core().V1().Nodes().Lister()
		c.pvs = factory.Core().V1().PersistentVolumes().Informer()
		c.pvLister = factory.Core().V1().PersistentVolumes().Lister()
	} else { // an index with a key for each volume is large
		err = errors.Join(err,
			c.pods.AddIndexers(cache.Indexers{podsByClaim: indexPodByClaim}),
			c.claims.AddIndexers(cache.Indexers{claimsByPV: indexClaimByPV}),
			c.vas.AddIndexers(cache.Indexers{vasByPV: indexVAByPV}))
	}
	if err != nil {
		return caches{}, fmt.Errorf("hacontroller: indexing an informer: %w", err)
	}
	return c, nil
}

// stripManagedFields keeps out of memory what nobody here reads.
func stripManagedFields(obj any) (any, error) {
	// What has none is not written to: a fake clientset hands out its own object.
	if o, ok := obj.(metav1.Object); ok && len(o.GetManagedFields()) > 0 {
		o.SetManagedFields(nil)
	}
	return obj, nil
}

// indexPendingPod holds, under "", the pods that have a node and do not run yet.
func indexPendingPod(obj any) ([]string, error) {
	if pod, ok := obj.(*v1.Pod); ok && pod.Spec.NodeName != "" && pod.Status.Phase == v1.PodPending {
		return []string{""}, nil
	}
	return nil, nil
}

func indexPodByClaim(obj any) ([]string, error) {
	pod, ok := obj.(*v1.Pod)
	if !ok {
		return nil, nil
	}
	var keys []string
	for _, claim := range kube.ClaimNames(pod) {
		keys = append(keys, pod.Namespace+"/"+claim)
	}
	return keys, nil
}

func indexClaimByPV(obj any) ([]string, error) {
	if claim, ok := obj.(*v1.PersistentVolumeClaim); ok && claim.Spec.VolumeName != "" {
		return []string{claim.Spec.VolumeName}, nil
	}
	return nil, nil
}

func indexVAByPV(obj any) ([]string, error) {
	if va, ok := obj.(*storagev1.VolumeAttachment); ok && pvOf(va) != "" {
		return []string{pvOf(va)}, nil
	}
	return nil, nil
}

func indexVAByNode(obj any) ([]string, error) {
	if va, ok := obj.(*storagev1.VolumeAttachment); ok {
		return []string{va.Spec.NodeName}, nil
	}
	return nil, nil
}

// pvOf is the PersistentVolume that va attaches, or "" for an inline volume,
// which no failing name can mean.
func pvOf(va *storagev1.VolumeAttachment) string {
	if name := va.Spec.Source.PersistentVolumeName; name != nil {
		return *name
	}
	return ""
}

// attachments lists the driver's VolumeAttachments under an index value.
func (hac *HAController) attachments(index, value string) []*storagev1.VolumeAttachment {
	objs, err := hac.caches.vas.GetIndexer().ByIndex(index, value)
	if err != nil {
		return nil // the index is ours and exists
	}
	vas := make([]*storagev1.VolumeAttachment, 0, len(objs))
	for _, obj := range objs {
		if va, ok := obj.(*storagev1.VolumeAttachment); ok && (hac.driver == "" || va.Spec.Attacher == hac.driver) {
			vas = append(vas, va)
		}
	}
	return vas
}

// attachedTo returns the UIDs of the driver's VolumeAttachments on node.
func (hac *HAController) attachedTo(node string) sets.Set[types.UID] {
	uids := sets.New[types.UID]()
	for _, va := range hac.attachments(vasByNode, node) {
		uids.Insert(va.UID)
	}
	return uids
}

// users lists the pods that use pv, on whatever node, and whether any claim is
// bound to it.
func (hac *HAController) users(pv string) (pods []*v1.Pod, claimed bool) {
	claims, err := hac.caches.claims.GetIndexer().IndexKeys(claimsByPV, pv)
	if err != nil {
		return nil, false // the index is ours and exists
	}
	for _, claim := range claims {
		objs, err := hac.caches.pods.GetIndexer().ByIndex(podsByClaim, claim)
		if err != nil {
			continue
		}
		for _, obj := range objs {
			if pod, ok := obj.(*v1.Pod); ok {
				pods = append(pods, pod)
			}
		}
	}
	return pods, len(claims) > 0
}

// volumesOf names the PersistentVolumes that pod uses. Claims are bound once and
// for all, so the cache is good enough. Anybody may make a claim that names a
// PersistentVolume; it is used by the one that the PersistentVolume names too.
func (hac *HAController) volumesOf(pod *v1.Pod) sets.Set[string] {
	pvs := sets.New[string]()
	for _, claim := range kube.ClaimNames(pod) {
		obj, ok, err := hac.caches.claims.GetIndexer().GetByKey(pod.Namespace + "/" + claim)
		if err != nil || !ok {
			continue
		}
		if c, ok := obj.(*v1.PersistentVolumeClaim); ok && c.Spec.VolumeName != "" && !hac.boundToAnother(c) {
			pvs.Insert(c.Spec.VolumeName)
		}
	}
	return pvs
}

// boundToAnother reports whether the PersistentVolume that claim names is known
// to be bound to another claim.
func (hac *HAController) boundToAnother(claim *v1.PersistentVolumeClaim) bool {
	if hac.caches.pvLister == nil {
		return false
	}
	pv, err := hac.caches.pvLister.Get(claim.Spec.VolumeName)
	if err != nil || pv.Spec.ClaimRef == nil {
		return false
	}
	ref := pv.Spec.ClaimRef
	return ref.Namespace != claim.Namespace || ref.Name != claim.Name || ref.UID != "" && ref.UID != claim.UID
}
