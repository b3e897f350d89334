package detachfence

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Thaw finds the attachers that could undo a detach. An active csi-attacher that was frozen with its node goes on
// working for some seconds when it resumes. If its stale cache has an attachment that the driver no longer lists, it
// attaches that volume again. It needs no API request for this, so nothing can stop it.
type Thaw struct {
	cfg     ThawConfig
	nodes   corelisters.NodeLister
	volumes corelisters.PersistentVolumeLister
	podsOn  kube.Index[v1.Pod]
	// attacherPods has, under "", the pods with an attacher of any driver.
	attacherPods kube.Index[v1.Pod]

	mu sync.Mutex
	// leaderships has the holders of each attacher's Lease, by the name of that Lease.
	leaderships map[cache.ObjectName]leaderships
}

// ThawConfig configures a Thaw.
type ThawConfig struct {
	Informers informers.SharedInformerFactory
	// Elections is the informer of the attachers' Leases. It fills the store of Finder.
	Elections cache.SharedInformer
	Finder    attachers.Finder
	// Heartbeats has the Leases of the nodes, and Overdue returns the nodes that no longer renew them.
	Heartbeats nodestate.LeaseCache
	Overdue    func() []string
	Trust      nodestate.Trust
}

// NewThaw begins to record which pods hold the attachers' Leases.
func NewThaw(cfg ThawConfig) (*Thaw, error) {
	core := cfg.Informers.Core().V1()
	pods := core.Pods().Informer()
	podsOn, nodeErr := kube.PodsByNode(pods)
	attacherPods, attacherErr := kube.NewIndex(pods, "detachfence/attachers", func(pod *v1.Pod) []string {
		if kube.HasAttacher(pod) {
			return []string{""}
		}
		return nil
	})
	if err := errors.Join(nodeErr, attacherErr); err != nil {
		return nil, fmt.Errorf("indexing pods: %w", err)
	}

	t := &Thaw{
		cfg:          cfg,
		nodes:        core.Nodes().Lister(),
		volumes:      core.PersistentVolumes().Lister(),
		podsOn:       podsOn,
		attacherPods: attacherPods,
		leaderships:  map[cache.ObjectName]leaderships{},
	}

	if _, err := cfg.Elections.AddEventHandler(kube.OnChange(t.onLease)); err != nil {
		return nil, fmt.Errorf("watching the Leases of the attachers: %w", err)
	}
	if _, err := pods.AddEventHandler(kube.OnChange(t.onPod)); err != nil {
		return nil, fmt.Errorf("watching the pods of the attachers: %w", err)
	}

	return t, nil
}

// Check fails if a frozen attacher could attach the volume of va to its node again after a detach. Two nodes could then
// write the volume. It answers from memory.
func (t *Thaw) Check(va *storagev1.VolumeAttachment) error {
	pv, err := t.volumes.Get(ptr.Deref(va.Spec.Source.PersistentVolumeName, ""))
	if !catalog.DriverNamed(va.Spec.Attacher).MayAttachAgain(err == nil && volume.Exclusive(pv)) {
		return nil
	}

	// An attacher caches the attachments of all nodes, so one that is frozen with another node is as dangerous.
	for _, node := range append([]string{va.Spec.NodeName}, t.findFrozenNodes(va.Spec.Attacher)...) {
		if t.mayHaveLed(va.Spec.Attacher, node) {
			return move.RefusalError{Reason: move.AttacherMayThaw, Detail: fmt.Sprintf(
				"the driver's active attacher may be frozen with node %s, and could attach the volume to node %s again when it resumes", node, va.Spec.NodeName)}
		}
	}

	return nil
}

// findFrozenNodes returns the nodes that have or had an attacher, are silent, and are not known to be off.
func (t *Thaw) findFrozenNodes(driver string) (frozen []string) {
	names := t.nodesThatLed(driver)
	for _, pod := range t.attacherPods("") {
		names.Insert(pod.Spec.NodeName)
	}

	for _, name := range sets.List(names) {
		node, err := t.nodes.Get(name)
		if err != nil || nodestate.Of(node, nodestate.Signs{Failed: true}, t.cfg.Trust).Phase() == nodestate.Off {
			continue
		}
		if nodestate.Reported(node).Unknown() || slices.Contains(t.cfg.Overdue(), name) {
			frozen = append(frozen, name)
		}
	}

	return frozen
}

// mayHaveLed reports whether an attacher that compares lists may have led on a node, at the node's last heartbeat.
func (t *Thaw) mayHaveLed(driver, node string) bool {
	// This holds even if the attacher's pod was deleted, which does not end a frozen process.
	if t.nodesThatLed(driver).Has(node) {
		return true
	}

	onNode := t.podsOn(node)
	candidates := filter(onNode, comparesLists)
	if len(candidates) == 0 {
		return false
	}

	// If every holder since before the node's last heartbeat is known, the first check has found any that ran there.
	lease := t.cfg.Finder.LeaseOf(driver)
	heartbeat := metav1.NewMicroTime(t.cfg.Heartbeats.RenewTime(node))
	if lease != nil && t.holdersKnownSince(lease).Before(&heartbeat) {
		return false
	}

	// The leader of that time is unknown, or every replica acts because there is no election.
	besideLease := func(pod *v1.Pod) bool { return lease != nil && pod.Namespace == lease.Namespace }
	return slices.ContainsFunc(candidates, besideLease) || len(t.cfg.Finder.BesidePlugin(driver, candidates, onNode)) > 0
}

// comparesLists reports whether a pod runs an attacher that compares its attachments with the driver's list of volumes,
// and attaches those that the driver lacks.
func comparesLists(pod *v1.Pod) bool {
	return !kube.Finished(pod) && slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool { return kube.IsAttacher(c) && !kube.NeverReconciles(c) })
}

func filter(pods []*v1.Pod, keep func(*v1.Pod) bool) []*v1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod *v1.Pod) bool { return !keep(pod) })
}
