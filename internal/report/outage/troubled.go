package outage

import (
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
)

// The keys of the indexes that have only the objects which may be in an outage. At rest they are empty.
const (
	troubled    = "troubled"
	terminating = "terminating"
	unscheduled = "unscheduled"
)

func indexUnreadyNode(node *v1.Node) []string {
	if nodestate.Reported(node).Ready() {
		return nil
	}
	return []string{troubled}
}

func indexIncompleteSet(set *appsv1.StatefulSet) []string {
	if wanted := ptr.Deref(set.Spec.Replicas, 1); set.Status.Replicas == wanted && set.Status.ReadyReplicas == wanted {
		return nil
	}
	return []string{troubled}
}

func indexEmptyReplicaSet(set *appsv1.ReplicaSet) []string {
	if set.Status.Replicas > 0 || ptr.Deref(set.Spec.Replicas, 1) == 0 || len(indexClaims(set)) == 0 {
		return nil
	}
	return []string{troubled}
}

func indexUnreadyPod(pod *v1.Pod) []string {
	switch {
	case pod.Spec.NodeName == "" && len(pod.Spec.SchedulingGates) == 0 && podstate.IsActive(pod) && len(kube.ClaimNames(pod)) > 0:
		return []string{unscheduled}
	case len(indexStatefulPod(pod)) == 0:
		return nil
	case pod.DeletionTimestamp != nil:
		return []string{terminating}
	case move.IsReady(pod), kube.Finished(pod):
		return nil
	}
	return []string{troubled}
}

func indexStatefulPod(pod *v1.Pod) []string {
	if pod.Spec.NodeName == "" || len(kube.ClaimNames(pod)) == 0 {
		return nil
	}
	return []string{pod.Spec.NodeName}
}

// troubledNodes returns all nodes that are not up, and perhaps some that are.
func (t *Tracker) troubledNodes() sets.Set[string] {
	names := sets.New(t.cfg.Leases.NotRenewing()...)
	for _, node := range t.unreadyNodes(troubled) {
		names.Insert(node.Name)
	}

	// A pod or a VolumeAttachment may still refer to a Node that was deleted.
	for _, name := range t.nodesInUse() {
		if _, err := t.nodes.Get(name); err != nil {
			names.Insert(name)
		}
	}
	return names
}
