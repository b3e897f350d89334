// Package networkfence cuts failed nodes off from the storage cluster of a volume, using the NetworkFence service of
// csi-addons. The storage then refuses the node's addresses, so its pods can start elsewhere although it may still run.
//
// A node passes through it in four steps:
//
//  1. Fencer.Fence chooses the addresses (addresses.go): the Node's InternalIPs, the interfaces that its monitor
//     reports, those that the operator has stated, and those that the node plugin has published (published.go).
//  2. It records them (networkfence.go), because by the time the fence is lifted, the node may have a new address and
//     the volume may be gone. Other drivers and earlier versions read the copy in the Node's annotation. The copy in
//     the ConfigMap (store.go) outlives the Node, and no kubelet can write it.
//  3. It calls the driver beside this process, or a ClusterDriver (storage.go).
//  4. Once the node has no old mounts, Fencer.Unfence lifts the fence, unless another record still needs one of its
//     addresses (unfence.go).
//
// Meanwhile Fencer.Run (reconcile.go) holds Nodes that come up with a fenced address, and lifts the fences of deleted
// Nodes whose mounts are known to be gone.
package networkfence
