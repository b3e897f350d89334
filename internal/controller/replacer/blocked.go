package replacer

import (
	"context"
	"errors"
	"fmt"
	"maps"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// A network fence also blocks the driver's controller plugin on that node, if Ceph sees pods at their node's address. The
// pod keeps its Lease, and fails every attach and detach in the cluster until it is replaced (ADR 61).

// replaceBlockedControllers deletes those pods, once for each ReplicaSet and fence, since a successor may tolerate the hold.
func (c *Controller) replaceBlockedControllers(ctx context.Context) error {
	if c.cfg.CutOffNodes == nil {
		return nil
	}

	nodes := c.cfg.CutOffNodes()
	maps.DeleteFunc(c.unblocked, func(node string, _ sets.Set[types.UID]) bool {
		_, isCutOff := nodes[node]
		return !isCutOff
	})

	var errs []error
	for name, acknowledged := range nodes {
		deleted := sets.New[types.UID]()
		for _, pod := range c.cfg.ControllerPlugins(c.podsByNode(name)) {
			if c.unblocked[name].Has(ownerOf(pod)) || !c.mayReplaceController(pod) {
				continue
			}

			done, err := c.deleteController(ctx, pod, acknowledged)
			errs = append(errs, err)
			if done {
				deleted.Insert(ownerOf(pod))
			}
		}
		c.unblocked[name] = deleted.Union(c.unblocked[name])
	}
	return errors.Join(errs...)
}

// mayReplaceController accepts a writable hostPath, in which Rook's controller plugins keep their logs.
func (c *Controller) mayReplaceController(pod *v1.Pod) bool {
	namespace, _ := c.namespaces.Get(pod.Namespace) // nil if it is not known
	if namespace == nil || move.CheckScopeToReplace(pod, namespace, false).Reason != "" {
		return false
	}
	return move.IsOwnedBy(pod, "ReplicaSet") && len(kube.ClaimNames(pod)) == 0 && kube.OnlyNode(pod) == "" && !move.IsForced(pod)
}

// deleteController has the kubelet stop the pod at once: on a node that has lost its storage, the pod may be unable to set
// the fence. Without a kubelet, it waits for the fence and removes the pod. That ends its token, and so its Lease.
func (c *Controller) deleteController(ctx context.Context, pod *v1.Pod, acknowledged bool) (deleted bool, _ error) {
	node, _ := c.nodes.Get(pod.Spec.NodeName)
	if node == nil {
		return false, nil // Kubernetes removes the pods of a deleted Node
	}

	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	failed, err := c.cfg.StillFailed(ctx, node.Name)
	if err != nil {
		return false, fmt.Errorf("confirming the failure of node %s: %w", node.Name, err)
	}

	options := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}}
	switch _, paused := kube.Paused(node); {
	case paused, !c.cfg.IsLeader():
		return false, nil
	case failed && acknowledged:
		// The storage refuses the old pod by now, so it can do no harm beside its successor.
		options.GracePeriodSeconds = new(int64)
	case failed, !nodestate.Reported(node).Responds():
		// Until the fence is acknowledged, the old pod could still attach volumes beside its successor.
		return false, nil
	}

	err = c.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return false, nil
	case err != nil:
		c.metrics.deletions.WithLabelValues("failed").Inc()
		return false, fmt.Errorf("deleting pod %s, which the fence of its node may block: %w", move.PodName(pod), err)
	}

	c.metrics.deletions.WithLabelValues("ok").Inc()
	c.cfg.Recorder.Eventf(pod, v1.EventTypeNormal, ReasonReplaced,
		"Deleted the pod so that another replica leads: the network fence of node %s may block this controller plugin too, and no volume could then be attached or detached", node.Name)
	return true, nil
}
