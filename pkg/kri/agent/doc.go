// Package agent makes a Kubernetes node of a kri.NodeProvider and a kri.PodProvider. It needs
// no permission beyond a kubelet's.
//
// The node: nodeloop.go registers it and writes its status, of which it leaves alone what other
// components have written. lease.go renews its Lease while the provider answers Ping (ping.go).
// The node is Ready unless the provider sets that condition itself.
//
// One pod's way: podloop.go sees it bound to the node and starts a worker for its UID.
// podworker.go calls SyncPod while the pod is wanted, then KillPod until no container is left,
// then DeletePod. podstatus.go computes the status from GetPodStatus, podapi.go writes it, and
// at last deletes the object. Calls for one pod never overlap; those for different pods do.
package agent
