package failover

import (
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// objects implements placement.Objects. It memoizes its reads, so that a Snapshot always gives the
// same decision.
type objects struct {
	c           *caches
	nodes       map[string]*v1.Node
	csiNodes    map[string]*storagev1.CSINode
	namespaces  map[string]*v1.Namespace
	drivers     map[string]*storagev1.CSIDriver
	claims      map[types.NamespacedName]*v1.PersistentVolumeClaim
	volumes     map[string]*v1.PersistentVolume
	attachments map[string][]*storagev1.VolumeAttachment
	// pods are by index and key.
	pods map[[2]string][]*v1.Pod
	// volumeList has all PersistentVolumes, once allVolumes has been called.
	volumeList []*v1.PersistentVolume
}

func (c *caches) objects(s *plan.Snapshot) *objects {
	return &objects{
		c: c, nodes: s.Nodes, csiNodes: s.CSINodes, drivers: map[string]*storagev1.CSIDriver{},
		claims: map[types.NamespacedName]*v1.PersistentVolumeClaim{}, volumes: map[string]*v1.PersistentVolume{},
		attachments: map[string][]*storagev1.VolumeAttachment{}, pods: map[[2]string][]*v1.Pod{},
	}
}

// once memoizes read in m.
func once[K comparable, V any](m map[K]V, key K, read func() V) V {
	value, ok := m[key]
	if !ok {
		value = read()
		m[key] = value
	}
	return value
}

// found drops the error of a lister, which returns nil for a missing object.
func found[T any](obj *T, _ error) *T { return obj }

func (o *objects) Nodes() map[string]*v1.Node { return o.nodes }

func (o *objects) CSINode(node string) *storagev1.CSINode { return o.csiNodes[node] }

func (o *objects) Namespaces() map[string]*v1.Namespace {
	if o.namespaces == nil {
		o.namespaces = map[string]*v1.Namespace{}
		all, _ := o.c.namespaces.List(labels.Everything())
		for _, ns := range all {
			o.namespaces[ns.Name] = ns
		}
	}
	return o.namespaces
}

func (o *objects) CSIDriver(name string) *storagev1.CSIDriver {
	return once(o.drivers, name, func() *storagev1.CSIDriver { return found(o.c.csiDrivers.Get(name)) })
}

func (o *objects) Claim(key types.NamespacedName) *v1.PersistentVolumeClaim {
	return once(o.claims, key, func() *v1.PersistentVolumeClaim {
		return found(o.c.claims.PersistentVolumeClaims(key.Namespace).Get(key.Name))
	})
}

func (o *objects) Volume(name string) *v1.PersistentVolume {
	return once(o.volumes, name, func() *v1.PersistentVolume { return found(o.c.volumes.Get(name)) })
}

func (o *objects) AttachmentsOn(node string) []*storagev1.VolumeAttachment {
	return once(o.attachments, node, func() []*storagev1.VolumeAttachment { return o.c.attachmentsByNode(node) })
}

func (o *objects) PodsOn(node string) []*v1.Pod {
	return once(o.pods, [2]string{"node", node}, func() []*v1.Pod { return o.c.podsByNode(node) })
}

func (o *objects) PodsIn(namespace string) []*v1.Pod {
	return once(o.pods, [2]string{"namespace", namespace}, func() []*v1.Pod {
		pods, _ := o.c.pods.Pods(namespace).List(labels.Everything())
		return pods
	})
}

func (o *objects) PodsRepelling() []*v1.Pod {
	return once(o.pods, [2]string{"repels"}, func() []*v1.Pod { return o.c.repellingPods("") })
}

func (o *objects) podsOfClaim(claim types.NamespacedName) []*v1.Pod {
	return once(o.pods, [2]string{"claim", claim.String()}, func() []*v1.Pod { return o.c.podsByClaim(claim.String()) })
}

func (o *objects) podNamed(name types.NamespacedName) *v1.Pod {
	return once(o.pods, [2]string{"name", name.String()}, func() []*v1.Pod {
		return []*v1.Pod{found(o.c.pods.Pods(name.Namespace).Get(name.Name))}
	})[0]
}

func (o *objects) allVolumes() []*v1.PersistentVolume {
	if o.volumeList == nil {
		o.volumeList, _ = o.c.volumes.List(labels.Everything()) // listers do not fail
	}
	return o.volumeList
}
