// Package cached gives the planner the objects of the informers' caches. The planner's tests use it too, so they see
// the cluster as the program does.
package cached

import (
	"errors"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/movecache"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Caches answers with what the informers have now. It is safe for concurrent use.
type Caches struct {
	move.Objects
	drivers volume.Drivers

	pods       corelisters.PodLister
	volumes    corelisters.PersistentVolumeLister
	nodes      corelisters.NodeLister
	namespaces corelisters.NamespaceLister
	csiDrivers storagelisters.CSIDriverLister

	podsByNode        kube.Index[v1.Pod]
	attachmentsByNode kube.Index[storagev1.VolumeAttachment]
	// repellingPods has, under "", the pods for which placement.Repels is true.
	repellingPods kube.Index[v1.Pod]
	// volumesByHandle is not a compact index, because a plan looks it up often.
	volumesByHandle kube.Index[v1.PersistentVolume]
	hasNFSVolumes   func() bool
}

// New requests the informers, and adds the indexes that let a plan for a few nodes avoid reading all pods.
func New(drivers volume.Drivers, factory informers.SharedInformerFactory) (*Caches, error) {
	core := factory.Core().V1()
	storage := factory.Storage().V1()
	c := &Caches{
		drivers: drivers, pods: core.Pods().Lister(), volumes: core.PersistentVolumes().Lister(), nodes: core.Nodes().Lister(),
		namespaces: core.Namespaces().Lister(), csiDrivers: storage.CSIDrivers().Lister(),
	}

	var errs [6]error
	c.Objects, errs[0] = movecache.Objects(factory)
	c.podsByNode, errs[1] = kube.PodsByNode(core.Pods().Informer())
	c.attachmentsByNode, errs[2] = kube.AttachmentsByNode(storage.VolumeAttachments().Informer())
	c.repellingPods, errs[3] = kube.NewIndex(core.Pods().Informer(), "failover/repels", indexRepelling)
	c.volumesByHandle, errs[4] = kube.NewIndex(core.PersistentVolumes().Informer(), "failover/handle/"+drivers.Name(), c.indexHandle)
	c.hasNFSVolumes, errs[5] = kube.HasNFSVolumes(core.PersistentVolumes().Informer())
	return c, errors.Join(errs[:]...)
}

func indexRepelling(pod *v1.Pod) []string {
	if placement.Repels(pod) {
		return []string{""}
	}
	return nil
}

func (c *Caches) indexHandle(pv *v1.PersistentVolume) []string {
	if handle := c.drivers.HandleOf(kube.CSISource(pv)); handle != "" {
		return []string{string(handle)}
	}
	return nil
}

// ClaimsOf names the claims of a volume, as NAMESPACE/NAME.
func (c *Caches) ClaimsOf(handle volume.Handle) (claims []string) {
	for _, pv := range c.volumesByHandle(string(handle)) {
		if pv.Spec.ClaimRef != nil {
			claims = append(claims, kube.ClaimOf(pv).String())
		}
	}
	return claims
}

// PodsUsing lists the pods that use a volume, on any node or none.
func (c *Caches) PodsUsing(handle volume.Handle) (pods []*v1.Pod) {
	for _, pv := range c.volumesByHandle(string(handle)) {
		if pv.Spec.ClaimRef != nil {
			pods = append(pods, c.Users(pv)...)
		}
	}
	return pods
}
