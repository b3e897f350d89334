package dependency

import (
	"errors"
	"fmt"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/internal/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Thaw finds the attachers that could undo a detach. A leader that thaws works on for some seconds. It finds that the
// driver's list lacks an attachment of its stale cache, and publishes that again, without a request that could be denied.
type Thaw struct {
	checker *Checker
	podsOn  kube.Index[v1.Pod]
	// attachers has, under "", the pods with an attacher of any driver.
	attachers kube.Index[v1.Pod]
	// heartbeats has the Leases of the nodes.
	heartbeats coordinationlisters.LeaseNamespaceLister
	// overdue returns the nodes that no longer renew them.
	overdue func() []string
}

// NewThaw needs Informers, Elections, Drivers, Trust and Clock of cfg.
func NewThaw(cfg Config, nodeLeases cache.Indexer, overdue func() []string) (*Thaw, error) {
	pods := cfg.Informers.Core().V1().Pods().Informer()
	podsOn, nodeErr := kube.PodsByNode(pods)
	attachers, attacherErr := kube.NewIndex(pods, "dependency/attachers", func(pod *v1.Pod) []string {
		if slices.ContainsFunc(pod.Spec.Containers, isAttacher) {
			return []string{""}
		}
		return nil
	})
	if err := errors.Join(nodeErr, attacherErr); err != nil {
		return nil, fmt.Errorf("indexing pods: %w", err)
	}
	heartbeats := coordinationlisters.NewLeaseLister(nodeLeases).Leases(v1.NamespaceNodeLease)
	return &Thaw{checker: New(cfg), podsOn: podsOn, attachers: attachers, heartbeats: heartbeats, overdue: overdue}, nil
}

// Check fails if the node of an attachment, were it frozen, could get the volume back. It answers from memory.
func (t *Thaw) Check(va *storagev1.VolumeAttachment) error {
	pv, err := t.checker.volumes.Get(ptr.Deref(va.Spec.Source.PersistentVolumeName, ""))
	if !catalog.DriverNamed(va.Spec.Attacher).MayAttachAgain(err == nil && volume.Exclusive(pv)) {
		return nil
	}
	for _, node := range append([]string{va.Spec.NodeName}, t.findFrozenNodes()...) {
		if leaders := t.findLeaders(va.Spec.Attacher, node); len(leaders) > 0 {
			return move.RefusalError{Reason: move.AttacherMayThaw, Detail: fmt.Sprintf(
				"the driver's leading attacher (%s) may only be frozen with node %s, and could attach the volume to node %s again when it thaws",
				sets.List(workloadsOf(leaders))[0], node, va.Spec.NodeName)}
		}
	}
	return nil
}

// findFrozenNodes returns the silent nodes that may resume with an attacher. It has cached the attachments of all nodes.
func (t *Thaw) findFrozenNodes() []string {
	frozen := sets.New[string]()
	for _, pod := range t.attachers("") {
		node, err := t.checker.nodes.Get(pod.Spec.NodeName)
		if err != nil || nodestate.Of(node, nodestate.Failed, t.checker.cfg.Trust).Off != "" {
			continue
		}
		if nodestate.Reported(node).Unknown() || slices.Contains(t.overdue(), node.Name) {
			frozen.Insert(node.Name)
		}
	}
	return sets.List(frozen)
}

// findLeaders returns the attachers of a node that compare lists, and may have led at the node's last heartbeat.
func (t *Thaw) findLeaders(driver, node string) []*v1.Pod {
	onNode := &check{Checker: t.checker, allPods: t.podsOn(node)}
	candidates := filter(onNode.allPods, comparesLists)
	if len(candidates) == 0 {
		return nil
	}
	lease := onNode.attacherLease(driver)
	switch {
	case lease == nil: // without an election, every replica acts
		return onNode.besidePlugin(driver, candidates)
	case t.wasAcquiredSinceHeartbeat(lease, node), !t.hasKnownHolder(lease):
		inNamespace := filter(candidates, func(pod *v1.Pod) bool { return pod.Namespace == lease.Namespace })
		return append(inNamespace, onNode.besidePlugin(driver, candidates)...)
	}
	return filter(candidates, func(pod *v1.Pod) bool { return holds(pod, lease) })
}

func comparesLists(pod *v1.Pod) bool {
	return !kube.Finished(pod) && slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool { return isAttacher(c) && !kube.NeverReconciles(c) })
}

// wasAcquiredSinceHeartbeat stands in for the former holder, which a Lease does not keep. A successor waits for the
// Lease to expire, which leaves that long for the difference between the two nodes' clocks.
func (t *Thaw) wasAcquiredSinceHeartbeat(lease *coordinationv1.Lease, node string) bool {
	heartbeat, err := t.heartbeats.Get(node)
	return err != nil || !lease.Spec.AcquireTime.Before(heartbeat.Spec.RenewTime)
}

// hasKnownHolder is false if the holder's host name is neither its pod's name nor its Node's.
func (t *Thaw) hasKnownHolder(lease *coordinationv1.Lease) bool {
	return slices.ContainsFunc(t.attachers(""), func(pod *v1.Pod) bool { return holds(pod, lease) })
}
