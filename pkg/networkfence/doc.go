// Package networkfence cuts failed nodes off from the storage cluster of a volume, using the
// NetworkFence service of csi-addons.
//
// addresses.go collects what to block: the Node's InternalIPs, the interfaces that its monitor reports, the
// addresses that the operator has stated, and those that the node plugin has published (published.go).
//
// networkfence.go records a fence before it calls the driver: by the time the fence is lifted, the node
// may have a new address and the volume may be gone. There are two copies. Other drivers and earlier
// versions read the Node's annotation. The ConfigMap (store.go) outlives the Node, and no kubelet can
// write it.
//
// storage.go makes the calls: to the driver beside this process, or to a ClusterDriver.
//
// unfence.go lifts a fence once no other record needs one of its addresses. reconcile.go holds Nodes that
// come up with a fenced address, and lifts the fences of deleted Nodes whose mounts are known to be gone.
package networkfence
