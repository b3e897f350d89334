// Package nodecontroller registers the nodes of a cluster, watches them and
// removes the pods of those that fail. It is for clusters in which
// kube-controller-manager does not run its node lifecycle controller, and for
// programs that only want to know which nodes fail: see WithObserveOnly.
//
//	nc := nodecontroller.NewNodeController(nil, "", nil, nil, client, nil, 10, 5*time.Minute,
//		nodecontroller.WithContext(ctx))
//	nc.Run(10*time.Second, false, false)
//
// monitor.go treats a node as healthy while it renews its Lease or posts its Ready condition, timed by
// this process's monotonic clock. The node's own timestamps are only compared with each other.
// (probe.go polls kubelets instead.) A node that stops gets Ready=Unknown, and taints.go adds the
// matching taints.
//
// After the pod eviction timeout, evict.go removes the node's pods. If the node still responds they are
// evicted, which respects disruption budgets. Otherwise they are deleted, never with grace period 0:
// they may still be running, so they stay Terminating until the node returns or its Node is deleted.
// Pods that tolerate the failure indefinitely, such as those of DaemonSets, stay.
//
// zones.go limits the nodes per second in each zone, counting only nodes that can take the failed
// node's pods. If none of them is Ready, the likely cause is the network or the control plane, and no
// pod is removed. So a single-node cluster never loses its pods.
package nodecontroller
