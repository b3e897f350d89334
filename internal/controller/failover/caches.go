package failover

import (
	"errors"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	appslisters "k8s.io/client-go/listers/apps/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// caches builds snapshots from the informers.
type caches struct {
	drivers    volume.Drivers
	pods       corelisters.PodLister
	volumes    corelisters.PersistentVolumeLister
	claims     corelisters.PersistentVolumeClaimLister
	nodes      corelisters.NodeLister
	namespaces corelisters.NamespaceLister
	csiNodes   storagelisters.CSINodeLister
	csiDrivers storagelisters.CSIDriverLister
	// classes are not waited for: without the permission to list them, stalls get the default timeout.
	classes      storagelisters.StorageClassLister
	statefulSets appslisters.StatefulSetLister

	podsByNode kube.Index[v1.Pod]
	// repellingPods has, under "", the pods for which placement.Repels is true.
	repellingPods     kube.Index[v1.Pod]
	podsByClaim       kube.Index[v1.Pod]
	attachmentsByNode kube.Index[storagev1.VolumeAttachment]
	// volumesByHandle is not a compact index, because decisions look it up often.
	volumesByHandle kube.Index[v1.PersistentVolume]
}

// newCaches adds the indexes that let a decision about a few nodes avoid reading all pods.
func newCaches(drivers volume.Drivers, f informers.SharedInformerFactory) (*caches, error) {
	core := f.Core().V1()
	storage := f.Storage().V1()
	c := &caches{
		drivers: drivers, pods: core.Pods().Lister(), volumes: core.PersistentVolumes().Lister(),
		claims: core.PersistentVolumeClaims().Lister(), nodes: core.Nodes().Lister(), namespaces: core.Namespaces().Lister(),
		csiNodes: storage.CSINodes().Lister(), csiDrivers: storage.CSIDrivers().Lister(), classes: storage.StorageClasses().Lister(),
		statefulSets: f.Apps().V1().StatefulSets().Lister(),
	}

	var errs [5]error
	c.podsByNode, errs[0] = kube.PodsByNode(core.Pods().Informer())
	c.repellingPods, errs[1] = kube.NewIndex(core.Pods().Informer(), "failover/repels", func(pod *v1.Pod) []string {
		if placement.Repels(pod) {
			return []string{""}
		}
		return nil
	})
	c.volumesByHandle, errs[2] = kube.NewIndex(core.PersistentVolumes().Informer(), "failover/handle/"+drivers.Name(), func(pv *v1.PersistentVolume) []string {
		if handle := drivers.HandleOf(kube.CSISource(pv)); handle != "" {
			return []string{string(handle)}
		}
		return nil
	})
	c.attachmentsByNode, errs[3] = kube.AttachmentsByNode(storage.VolumeAttachments().Informer())
	c.podsByClaim, errs[4] = kube.PodsByClaim(core.Pods().Informer())

	return c, errors.Join(errs[:]...)
}

// snapshot reads the objects that the verdicts concern, and those of more nodes. Missing objects are left out.
func (c *caches) snapshot(p plan.Policy, started time.Time, verdicts []volume.Verdict, m plan.Memory, more ...string) plan.Snapshot {
	all, _ := c.nodes.List(labels.Everything())
	s := plan.Snapshot{
		Policy: p, Started: started, Verdicts: verdicts, Memory: m,
		Nodes: make(map[string]*v1.Node, len(all)), CSINodes: make(map[string]*storagev1.CSINode, len(all)), Namespaces: map[string]*v1.Namespace{},
		Volumes: map[string]*v1.PersistentVolume{}, Claims: map[types.NamespacedName]*v1.PersistentVolumeClaim{},
		Pods: map[string][]*v1.Pod{}, Attachments: map[string][]*storagev1.VolumeAttachment{}, Classes: map[string]*storagev1.StorageClass{},
		StatefulSets: map[types.NamespacedName]*appsv1.StatefulSet{},
	}

	classes, _ := c.classes.List(labels.Everything())
	for _, class := range classes {
		s.Classes[class.Name] = class
	}

	held := false
	for _, node := range all {
		s.Nodes[node.Name] = node
		held = held || hold.IsRecorded(node, c.drivers.Name())
	}

	csiNodes, _ := c.csiNodes.List(labels.Everything())
	for _, csiNode := range csiNodes {
		s.CSINodes[csiNode.Name] = csiNode
	}

	// Pods and attachments are read only for the nodes that a decision can concern.
	nodes := map[string]bool{}
	for _, name := range more {
		nodes[name] = true
	}
	for _, node := range all {
		if plan.MayNotCount(node) {
			nodes[node.Name] = true
		}
	}
	for _, v := range verdicts {
		c.addVolumes(&s, v.Key.Handle)
		if !v.Key.Everywhere() && v.State == volume.StateInaccessible {
			nodes[v.Key.Node] = true
		}
	}
	if len(m.Trials) > 0 { // their pods may run on any node
		for name := range s.Nodes {
			nodes[name] = true
		}
	}

	for name := range nodes {
		c.addNode(&s, name)
	}

	// The rest of the cluster is read when the planner asks for it.
	rest := c.objects(&s)
	s.PodsOfClaim = rest.podsOfClaim
	s.PodNamed = rest.podNamed
	s.AllVolumes = rest.allVolumes

	// Only a move or a hold needs the pods that wait for a node.
	if len(nodes) > 0 || held {
		s.Cluster = placement.New(rest)
		c.addNode(&s, "")
		s.Pods[""] = slices.DeleteFunc(s.Pods[""], func(pod *v1.Pod) bool { return len(pod.Spec.SchedulingGates) > 0 })
	}

	// A fence affects every PersistentVolume with the same handle.
	for _, pv := range slices.Collect(maps.Values(s.Volumes)) {
		if handle := c.drivers.HandleOf(kube.CSISource(pv)); handle != "" {
			c.addVolumes(&s, handle)
		}
	}

	for _, pv := range slices.Collect(maps.Values(s.Volumes)) {
		if pv.Spec.ClaimRef != nil {
			c.addClaim(&s, kube.ClaimOf(pv))
			c.addNamespace(&s, pv.Spec.ClaimRef.Namespace)
		}
	}

	c.addDrivers(&s)
	return s
}

// addDrivers reads the CSIDrivers, and which drivers of the volumes have a sidecar. That needs no CSIDriver.
func (c *caches) addDrivers(s *plan.Snapshot) {
	s.CSIDrivers = map[string]*storagev1.CSIDriver{}
	all, _ := c.csiDrivers.List(labels.Everything())
	for _, driver := range all {
		s.CSIDrivers[driver.Name] = driver
	}

	if !c.drivers.IsCluster() {
		return
	}

	s.Sidecars = map[string]bool{}
	for _, pv := range s.Volumes {
		if source := kube.CSISource(pv); source != nil {
			once(s.Sidecars, source.Driver, func() bool { return c.drivers.HasSidecar(source.Driver) })
		}
	}
	maps.DeleteFunc(s.Sidecars, func(_ string, has bool) bool { return !has })
}

// addNode reads a node's pods and attachments, and the objects they refer to. The node "" has the
// unscheduled pods.
func (c *caches) addNode(s *plan.Snapshot, node string) {
	s.Pods[node] = c.podsByNode(node)
	s.Attachments[node] = c.attachmentsByNode(node)
	for _, va := range s.Attachments[node] {
		if pv := found(c.volumes.Get(ptr.Deref(va.Spec.Source.PersistentVolumeName, ""))); pv != nil {
			s.Volumes[pv.Name] = pv
		}
	}

	for _, pod := range s.Pods[node] {
		c.addNamespace(s, pod.Namespace)
		if name := move.StatefulSetOf(pod); name.Name != "" {
			s.StatefulSets[name] = found(c.statefulSets.StatefulSets(name.Namespace).Get(name.Name))
		}
		for _, claim := range kube.ClaimNames(pod) {
			c.addClaim(s, types.NamespacedName{Namespace: pod.Namespace, Name: claim})
		}
	}
}

func (c *caches) addNamespace(s *plan.Snapshot, name string) {
	if ns := found(c.namespaces.Get(name)); ns != nil {
		s.Namespaces[name] = ns
	}
}

// addClaim reads a claim and the volume that it names.
func (c *caches) addClaim(s *plan.Snapshot, key types.NamespacedName) {
	pvc := found(c.claims.PersistentVolumeClaims(key.Namespace).Get(key.Name))
	if pvc == nil || s.Claims[key] != nil {
		return
	}

	s.Claims[key] = pvc
	if pv := found(c.volumes.Get(pvc.Spec.VolumeName)); pv != nil {
		s.Volumes[pv.Name] = pv
	}
}

// addVolumes reads the volumes of a handle.
func (c *caches) addVolumes(s *plan.Snapshot, handle volume.Handle) {
	for _, pv := range c.volumesByHandle(string(handle)) {
		s.Volumes[pv.Name] = pv
	}
}

// claimsOf names the claims of a volume, as NAMESPACE/NAME.
func (c *caches) claimsOf(handle volume.Handle) (claims []string) {
	for _, pv := range c.volumesByHandle(string(handle)) {
		if ref := pv.Spec.ClaimRef; ref != nil {
			claims = append(claims, ref.Namespace+"/"+ref.Name)
		}
	}
	return claims
}

// podsUsing lists the pods that use a volume, on any node or none.
func (c *caches) podsUsing(handle volume.Handle) (pods []*v1.Pod) {
	for _, claim := range c.claimsOf(handle) {
		pods = append(pods, c.podsByClaim(claim)...)
	}
	return pods
}

// nodesWaitingFor lists the nodes on which a pod waits for a volume that is stuck, or on a failed node.
func (c *caches) nodesWaitingFor(verdicts []volume.Verdict, failed sets.Set[string]) (nodes []string) {
	for _, v := range verdicts {
		if !failed.Has(v.Key.Node) && v.Source != volume.SourceStuck {
			continue
		}
		for _, pod := range c.podsUsing(v.Key.Handle) {
			if move.WaitsOnNode(pod) {
				nodes = append(nodes, pod.Spec.NodeName)
			}
		}
	}
	return nodes
}
