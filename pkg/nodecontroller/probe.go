package nodecontroller

import (
	"fmt"
	"maps"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// ProbeResult is the result of a kubelet's health check.
type ProbeResult string

// The results of a probe.
const (
	ProbeSuccess ProbeResult = "success"
	ProbeFailure ProbeResult = "failure"
	ProbeUnknown ProbeResult = "unknown"
)

// NodeInfo is what a kubelet reports about its node.
type NodeInfo struct {
	Capacity       v1.ResourceList
	NodeSystemInfo v1.NodeSystemInfo
}

// KubeletClient queries kubelets; host is the node name. Calls need their own timeout, because a hung
// call delays the check of all nodes.
type KubeletClient interface {
	// HealthCheck returns an error if the kubelet gave no answer.
	HealthCheck(host string) (ProbeResult, error)
	GetNodeInfo(host string) (*NodeInfo, error)
}

// DoCheck probes a node's kubelet and returns its Ready condition, without writing it. Cordoning is a
// taint, not a condition.
func (nc *NodeController) DoCheck(node *v1.Node) []v1.NodeCondition {
	now := metav1.Now()
	ready := v1.NodeCondition{Type: v1.NodeReady, LastHeartbeatTime: now, LastTransitionTime: now}
	result, err := ProbeUnknown, errNoKubelet
	if nc.kubeletClient != nil {
		result, err = nc.kubeletClient.HealthCheck(node.Name)
	}
	switch {
	case err != nil:
		ready.Status, ready.Reason = v1.ConditionUnknown, "HealthCheckError"
		ready.Message = fmt.Sprintf("Node health check error: %v", err)
	case result == ProbeFailure:
		ready.Status, ready.Reason = v1.ConditionFalse, "HealthCheckFailed"
		ready.Message = "Node health check failed: kubelet /healthz endpoint returns not ok"
	default:
		ready.Status, ready.Reason = v1.ConditionTrue, "HealthCheckSucceeded"
		ready.Message = "Node health check succeeded: kubelet /healthz endpoint returns ok"
	}
	if last := condition(node, v1.NodeReady); last != nil && last.Status == ready.Status {
		ready.LastTransitionTime = last.LastTransitionTime
	}
	return []v1.NodeCondition{ready}
}

// PopulateNodesStatus probes the kubelets of nodes and fills in conditions, capacity,
// system information and addresses. Conditions that others have written stay.
func (nc *NodeController) PopulateNodesStatus(nodes *v1.NodeList) (*v1.NodeList, error) {
	if nc.kubeletClient == nil {
		return nodes, errNoKubelet
	}
	forEach(nc, "probe a node", nodes.Items, func(node *v1.Node) error {
		for _, checked := range nc.DoCheck(node) {
			if last := condition(node, checked.Type); last != nil {
				*last = checked
			} else {
				node.Status.Conditions = append(node.Status.Conditions, checked)
			}
		}
		if condition(node, v1.NodeReady).Status == v1.ConditionUnknown {
			return nil // the kubelet would not answer this either
		}
		info, err := nc.kubeletClient.GetNodeInfo(node.Name)
		if err != nil {
			return fmt.Errorf("reading the resources of node %s: %w", node.Name, err)
		}
		if info == nil {
			return nil
		}
		if node.Status.Capacity == nil {
			node.Status.Capacity = v1.ResourceList{}
		}
		maps.Copy(node.Status.Capacity, info.Capacity)
		node.Status.NodeInfo = info.NodeSystemInfo
		return nil
	})
	return nc.PopulateAddresses(nodes)
}

// SyncProbedNodeStatus probes all nodes once and writes their status. The pods of a
// node that has not been Ready for longer than the pod eviction timeout are removed.
func (nc *NodeController) SyncProbedNodeStatus() error {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	nodes, err := nc.kubeClient.CoreV1().Nodes().List(nc.ctx, metav1.ListOptions{})
	if err != nil {
		nc.zones.pausedAt = time.Now() // as in MonitorNodeStatus
		return fmt.Errorf("listing nodes: %w", err)
	}
	if _, err := nc.PopulateNodesStatus(nodes); err != nil {
		return err
	}
	now := time.Now()
	nc.syncHealthRecords(nodes.Items, now)
	forEach(nc, "write the status of a node", nodes.Items, func(node *v1.Node) error {
		h, ready := nc.health[node.Name], condition(node, v1.NodeReady)
		responding := ready.Status != v1.ConditionUnknown
		if responding {
			h.observedAt = now
		}
		h.update(ready.Status, responding, now)
		status := map[string]any{
			"conditions": []v1.NodeCondition{*ready}, "capacity": node.Status.Capacity, "nodeInfo": node.Status.NodeInfo,
		}
		if len(node.Status.Addresses) > 0 {
			// Replace the list: merging by type would mix up addresses of the same type.
			addresses := []any{map[string]string{"$patch": "replace"}}
			for _, a := range node.Status.Addresses {
				addresses = append(addresses, a)
			}
			status["addresses"] = addresses
		}
		// No version precondition: other changes during the probes do not affect the result.
		return nc.patchNode(node, "", types.StrategicMergePatchType, "status", status, "status")
	})
	nc.handleFailures(nodes.Items)
	return nil
}
