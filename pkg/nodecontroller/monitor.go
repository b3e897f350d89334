package nodecontroller

import (
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// kubeletConditions are no longer updated once the kubelet has stopped.
// NetworkUnavailable is written by other components.
var kubeletConditions = []v1.NodeConditionType{v1.NodeReady, v1.NodeMemoryPressure, v1.NodeDiskPressure, v1.NodePIDPressure}

// MonitorNodeStatus checks the heartbeats of all nodes once. A node that has stopped
// sending them gets Ready=Unknown. The pods of a node that has not been Ready for
// longer than the pod eviction timeout are removed.
func (nc *NodeController) MonitorNodeStatus() error {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	nodes, leases, err := nc.readHeartbeats()
	if err != nil {
		// Kubelets may not reach the API server either, so the timeouts restart.
		nc.zones.pausedAt = time.Now()
		return err
	}
	now := time.Now()
	nc.syncHealthRecords(nodes.Items, now)
	for i := range nodes.Items {
		node := &nodes.Items[i]
		nc.health[node.Name].observe(condition(node, v1.NodeReady), leases[node.Name], now)
	}
	forEach(nc, "check the heartbeat of a node", nodes.Items, nc.checkHeartbeat)
	nc.handleFailures(nodes.Items)
	return nil
}

// readHeartbeats reads the nodes and, by their names, their Leases. Without the Leases
// all nodes would seem to have stopped.
func (nc *NodeController) readHeartbeats() (*v1.NodeList, map[string]*coordinationv1.Lease, error) {
	nodes, err := nc.kubeClient.CoreV1().Nodes().List(nc.ctx, metav1.ListOptions{})
	if err != nil {
		return nil, nil, fmt.Errorf("listing nodes: %w", err)
	}
	list, err := nc.kubeClient.CoordinationV1().Leases(v1.NamespaceNodeLease).List(nc.ctx, metav1.ListOptions{})
	if err != nil {
		return nil, nil, fmt.Errorf("listing the heartbeats of nodes: %w", err)
	}
	leases := make(map[string]*coordinationv1.Lease, len(list.Items))
	for i := range list.Items {
		leases[list.Items[i].Name] = &list.Items[i]
	}
	return nodes, leases, nil
}

func (nc *NodeController) checkHeartbeat(node *v1.Node) error {
	h, ready, now := nc.health[node.Name], condition(node, v1.NodeReady), time.Now()
	grace := h.grace(ready != nil)
	if now.Sub(h.observedAt) <= grace {
		if ready != nil { // else it is still starting
			h.update(ready.Status, true, now)
		}
		return nil
	}
	if ready == nil || ready.Status != v1.ConditionUnknown {
		if renewed, err := nc.renewed(node); err != nil || renewed {
			return err
		}
		if err := nc.postUnknown(node); err != nil {
			return err
		}
	}
	// Backdate the failure to about the last heartbeat, but keep the pods until at least the next check.
	h.update(v1.ConditionUnknown, false, now.Add(-min(grace, nc.podEvictionTimeout)))
	return nil
}

// renewed rereads a node's Lease just before acting on the node, because the list may be stale.
func (nc *NodeController) renewed(node *v1.Node) (bool, error) {
	lease, err := nc.kubeClient.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(nc.ctx, node.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("reading the heartbeat of node %s: %w", node.Name, err)
	}
	h := nc.health[node.Name]
	h.observe(nil, lease, time.Now())
	return time.Since(h.observedAt) <= h.grace(true), nil
}

// postUnknown sets the kubelet's conditions to Unknown, and keeps all others.
func (nc *NodeController) postUnknown(node *v1.Node) error {
	conditions := []v1.NodeCondition{}
	for _, kind := range kubeletConditions {
		unknown := v1.NodeCondition{
			Type: kind, Status: v1.ConditionUnknown, LastTransitionTime: metav1.Now(), LastHeartbeatTime: node.CreationTimestamp,
			Reason: "NodeStatusNeverUpdated", Message: "Kubelet never posted node status.",
		}
		if posted := condition(node, kind); posted != nil {
			unknown.LastHeartbeatTime = posted.LastHeartbeatTime
			unknown.Reason, unknown.Message = "NodeStatusUnknown", "Kubelet stopped posting node status."
		} else if kind != v1.NodeReady {
			continue
		}
		conditions = append(conditions, unknown)
	}
	err := nc.patchNode(node, node.ResourceVersion, types.StrategicMergePatchType, "status", map[string]any{"conditions": conditions}, "status")
	if ready := condition(node, v1.NodeReady); ready != nil && ready.Status == v1.ConditionUnknown {
		nc.event(node, v1.EventTypeWarning, ReasonNodeNotReady, "The node has stopped responding. Check the machine, its kubelet and its network")
	}
	return err
}

// nodeHealth is what this process has observed of one Node object.
//
// The node's clock may be wrong, so its timestamps are only compared with each other. All other times
// are monotonic, and must never be converted to metav1.Time, which drops the monotonic reading.
type nodeHealth struct {
	uid types.UID

	// heartbeatTime and renewTime are by the node's clock.
	heartbeatTime time.Time
	renewTime     time.Time
	leaseDuration time.Duration

	// observedAt is when the last heartbeat was observed, or the node was first listed.
	observedAt time.Time
	// failedSince is zero unless the node fails.
	failedSince time.Time
	// pausedAt is the last time, during this failure, that no node could take the pods.
	pausedAt time.Time
	// restartedAt replaces failedSince as the start of the eviction timeout.
	restartedAt time.Time
	// responding is false once the last heartbeat is older than the grace period.
	responding bool
	// evicting is true once the zone's rate limit has admitted the node.
	evicting bool
}

// observe records the node's heartbeats. Ready=Unknown is not one: kubelets post only True and False.
func (h *nodeHealth) observe(ready *v1.NodeCondition, lease *coordinationv1.Lease, now time.Time) {
	if ready != nil && ready.Status != v1.ConditionUnknown && !ready.LastHeartbeatTime.Time.Equal(h.heartbeatTime) {
		h.heartbeatTime, h.observedAt = ready.LastHeartbeatTime.Time, now
	}
	if lease == nil || lease.Spec.RenewTime == nil {
		return
	}
	if !lease.Spec.RenewTime.Time.Equal(h.renewTime) {
		h.renewTime, h.observedAt = lease.Spec.RenewTime.Time, now
	}
	if seconds := lease.Spec.LeaseDurationSeconds; seconds != nil {
		h.leaseDuration = min(time.Duration(*seconds)*time.Second, maxLeaseDuration)
	}
}

// grace is how long the node may go without a heartbeat. posted is whether it ever posted its status.
//
// A Lease gets an extra quarter: it lasts 40 seconds, but a kubelet needs up to 45 to notice a dead
// connection.
func (h *nodeHealth) grace(posted bool) time.Duration {
	grace := nodeStartupGracePeriod
	if posted {
		grace = nodeMonitorGracePeriod
	}
	return max(grace, h.leaseDuration*5/4)
}

// update records the result of a check. since is the start of the failure, if that is new.
func (h *nodeHealth) update(status v1.ConditionStatus, responding bool, since time.Time) {
	h.responding = responding
	switch {
	case status == v1.ConditionTrue:
		h.failedSince, h.pausedAt, h.restartedAt, h.evicting = time.Time{}, time.Time{}, time.Time{}, false
	case h.failedSince.IsZero():
		h.failedSince = since
	}
}

// resume restarts the eviction timeout after an outage of the other nodes or of the API server, because nodes
// return from it one by one. It does so once in a failure, or a node that flaps would keep a dead one's pods for ever.
func (h *nodeHealth) resume(apiDownAt time.Time) {
	end := h.pausedAt
	if apiDownAt.After(end) {
		end = apiDownAt
	}
	if h.restartedAt.IsZero() && end.After(h.failedSince) {
		h.restartedAt = end
	}
}

// syncHealthRecords keeps one record for each listed node. A recreated Node gets a new one.
func (nc *NodeController) syncHealthRecords(nodes []v1.Node, now time.Time) {
	current := make(map[string]*nodeHealth, len(nodes))
	for i := range nodes {
		h := nc.health[nodes[i].Name]
		if h == nil || h.uid != nodes[i].UID {
			h = &nodeHealth{uid: nodes[i].UID, observedAt: now, responding: true}
		}
		current[nodes[i].Name] = h
	}
	nc.health = current
}
