// Package agent runs a Kubernetes node from a kri.NodeProvider and a kri.PodProvider. It needs only a
// kubelet's permissions. example_test.go has a whole provider.
//
// nodeloop.go registers the Node and writes its status, preserving other components' fields. lease.go
// renews the Lease while Ping succeeds (ping.go). The node is Ready unless the provider sets that
// condition itself.
//
// When a pod is bound to the node, podloop.go starts a worker for its UID. podworker.go calls SyncPod
// while the pod should run, then KillPod until no container is left, then DeletePod. podstatus.go computes
// the status from GetPodStatus; podapi.go writes it and finally deletes the object. Calls for one pod
// never overlap, but calls for different pods do.
package agent
