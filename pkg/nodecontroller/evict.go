package nodecontroller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/component-helpers/node/topology"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// handleFailures ends a check of all nodes: it taints them by their conditions, and
// removes the pods of those that have failed for too long.
func (nc *NodeController) handleFailures(nodes []v1.Node) {
	now := time.Now()
	failed := []FailedNode{}
	for i := range nodes {
		node := &nodes[i]
		h := nc.health[node.Name]
		if h.failedSince.IsZero() {
			continue
		}
		status := v1.ConditionUnknown
		if ready := condition(node, v1.NodeReady); h.responding && ready != nil {
			status = ready.Status
		}
		failed = append(failed, FailedNode{Name: node.Name, UID: node.UID, Status: status, For: now.Sub(h.failedSince)})
	}
	nc.metrics.failed.Set(float64(len(failed)))
	if nc.report != nil {
		nc.report(failed)
		return
	}
	forEach(nc, "taint a node", nodes, nc.syncTaints)
	forEach(nc, "remove the pods of a failed node", nc.toEvict(nodes, now), nc.evictNode)
}

// toEvict returns the nodes that must lose their pods now.
func (nc *NodeController) toEvict(nodes []v1.Node, now time.Time) (due []v1.Node) {
	countsByTaints := map[string]map[string]zoneCount{}
	stopped := 0.0
	for i := range nodes {
		node := &nodes[i]
		h := nc.health[node.Name]
		if h.failedSince.IsZero() {
			continue
		}
		taints := lastingTaints(node)
		key := strings.Join(taints, ",")
		if countsByTaints[key] == nil {
			countsByTaints[key] = countZones(nodes, taints)
		}
		counts := countsByTaints[key]
		if allDisrupted(counts) {
			if h.pausedAt.IsZero() {
				klog.FromContext(nc.ctx).Info("No Ready node can take the pods of a failed node. They stay until one can", "node", node.Name)
			}
			stopped, h.pausedAt, h.evicting = 1, now, false
			continue
		}
		h.resume(nc.zones.pausedAt)
		if now.Sub(cmp.Or(h.restartedAt, h.failedSince)) <= nc.podEvictionTimeout {
			h.evicting = false
			continue
		}
		zone := topology.GetZoneKey(node)
		if h.evicting = h.evicting || nc.zones.admit(zone, counts[zone].limit(), now); h.evicting {
			due = append(due, *node)
		}
	}
	nc.metrics.stopped.Set(stopped)
	return due
}

// evictNode removes the pods of a node that still fails.
func (nc *NodeController) evictNode(node *v1.Node) error {
	h := nc.health[node.Name]
	live, err := nc.kubeClient.CoreV1().Nodes().Get(nc.ctx, node.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading node %s: %w", node.Name, err)
	}
	if live.UID != node.UID || nodestate.Reported(live).Ready() {
		return nil
	}
	if h.responding {
		return nc.removePods(node, byEviction, v1.TaintNodeNotReady)
	}
	if renewed, err := nc.renewed(node); err != nil || renewed {
		return err
	}
	return nc.removePods(node, byDeletion, v1.TaintNodeUnreachable)
}

// Values of the argument responding of removePods.
const byEviction, byDeletion = true, false

// removePods evicts the pods of a responding node, which respects disruption budgets, and otherwise
// deletes them. Pods that tolerate taint indefinitely stay.
func (nc *NodeController) removePods(node *v1.Node, responding bool, taint string) error {
	pods, err := nc.kubeClient.CoreV1().Pods(v1.NamespaceAll).List(nc.ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node.Name).String(),
	})
	if err != nil {
		return fmt.Errorf("listing the pods of node %s: %w", node.Name, err)
	}
	pods.Items = slices.DeleteFunc(pods.Items, func(pod v1.Pod) bool {
		return pod.DeletionTimestamp != nil || kube.Finished(&pod) || nc.toleratesAlways(&pod, taint)
	})
	remove := nc.deletePod
	if responding {
		remove = nc.evictPod
	}
	forEach(nc, "remove a pod", pods.Items, func(pod *v1.Pod) error {
		err := remove(pod)
		switch {
		case apierrors.IsNotFound(err), apierrors.IsConflict(err): // it is gone, perhaps replaced
			return nil
		case apierrors.IsTooManyRequests(err):
			nc.metrics.pods.WithLabelValues("refused").Inc()
			nc.event(pod, v1.EventTypeWarning, ReasonEvictionRefused, "Eviction from node %s, which is not Ready, was refused; retrying: %v", node.Name, err)
			return nil
		case err != nil:
			return fmt.Errorf("pod %s/%s on node %s: %w", pod.Namespace, pod.Name, node.Name, err)
		}
		nc.metrics.pods.WithLabelValues("removed").Inc()
		nc.event(pod, v1.EventTypeWarning, ReasonNodeFailed, "Removed from node %s, which has failed", node.Name)
		return nil
	})
	return nil
}

// toleratesAlways is true for the pods of DaemonSets, which would come back to the
// node, and for static pods, which the API server cannot stop.
func (nc *NodeController) toleratesAlways(pod *v1.Pod, taint string) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool {
		return taint != "" && t.TolerationSeconds == nil &&
			t.ToleratesTaint(klog.FromContext(nc.ctx), &v1.Taint{Key: taint, Effect: v1.TaintEffectNoExecute}, false)
	})
}

func (nc *NodeController) evictPod(pod *v1.Pod) error {
	return nc.write(func(ctx context.Context) error {
		return nc.kubeClient.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
			DeleteOptions: &metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))},
		})
	})
}

// deletePod keeps the pod's grace period. With 0, a replacement could start while the pod is still
// running.
func (nc *NodeController) deletePod(pod *v1.Pod) error {
	return nc.write(func(ctx context.Context) error {
		return nc.kubeClient.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
			Preconditions: metav1.NewUIDPreconditions(string(pod.UID)),
		})
	})
}
