package replacer

import (
	"cmp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// podsPerRound stays below the 20 requests a second of kube-controller-manager, which needs several for a pod.
	podsPerRound = 8
	// podsPerReplicaSet ends the attempts for a ReplicaSet whose pods always return to the failed node. The scheduler
	// avoids that node only by its taints, which a dead webhook on Nodes denies.
	podsPerReplicaSet = 30
	// retryAfter keeps pods whose deletion is denied from filling every round.
	retryAfter = 10 * time.Second
)

// choose returns the pods to delete now: one of each ReplicaSet that has none on a working node.
func (c *Controller) choose(node string, p *progress, now time.Time) (chosen []*v1.Pod) {
	anyPod := c.isAtADeadEnd(p, now)
	pods := slices.DeleteFunc(c.podsByNode(node), func(pod *v1.Pod) bool {
		// A pod that nothing is known to need may still serve, and is deleted only when nothing else has helped.
		if !anyPod && !p.needs(pod) {
			return true
		}
		namespace, _ := c.namespaces.Get(pod.Namespace) // nil if it is not known
		return pod.DeletionTimestamp != nil || !move.MayReplace(pod, namespace, c.cfg.OptInOnly)
	})

	slices.SortFunc(pods, func(a, b *v1.Pod) int {
		return cmp.Or(p.tried[a.UID].Compare(p.tried[b.UID]), cmp.Compare(rank(a), rank(b)),
			cmp.Compare(p.deleted[ownerOf(a)], p.deleted[ownerOf(b)]),
			cmp.Compare(ptr.Deref(b.Spec.Priority, 0), ptr.Deref(a.Spec.Priority, 0)), cmp.Compare(move.PodName(a), move.PodName(b)))
	})
	if len(pods) == 0 {
		return nil
	}

	served := c.ownersBeyond(node)
	for _, pod := range pods {
		// A ReplicaSet needs only one pod elsewhere, and loses only a few for that. A pod that was just tried gets a pause.
		owner := ownerOf(pod)
		if served.Has(owner) || p.deleted[owner] >= podsPerReplicaSet || now.Sub(p.tried[pod.UID]) < retryAfter {
			continue
		}

		if len(chosen) < podsPerRound {
			served.Insert(owner)
			chosen = append(chosen, pod)
		}
	}
	return chosen
}

// ownersBeyond returns the owners of the pods that are starting or ready on other nodes.
func (c *Controller) ownersBeyond(failed string) sets.Set[types.UID] {
	owners := sets.New[types.UID]()
	nodes, _ := c.nodes.List(labels.Everything()) // listers do not fail
	for _, node := range nodes {
		if node.Name == failed || !nodestate.Reported(node).Ready() {
			continue
		}
		for _, pod := range c.podsByNode(node.Name) {
			if pod.DeletionTimestamp == nil && !isBroken(pod) {
				owners.Insert(ownerOf(pod))
			}
		}
	}
	return owners
}

func isBroken(pod *v1.Pod) bool {
	if !move.HasStarted(pod) {
		return kube.Finished(pod)
	}
	return move.FailsProbes(pod)
}

func ownerOf(pod *v1.Pod) types.UID {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		return owner.UID
	}
	return ""
}

// rank is lower for a pod that a failover is likelier to need. It is a guess, so it decides only the order.
func rank(pod *v1.Pod) int {
	names := []string{pod.Name}
	for _, container := range pod.Spec.Containers {
		names = append(names, container.Name)
	}
	isNamed := func(part string) bool { return strings.Contains(strings.Join(names, " "), part) }
	switch {
	case slices.ContainsFunc([]string{"webhook", "admission", "dns", "attacher"}, isNamed):
		return 0
	case strings.HasPrefix(pod.Spec.PriorityClassName, "system-"), strings.HasSuffix(pod.Namespace, "-system"):
		return 1
	}
	return 2
}
