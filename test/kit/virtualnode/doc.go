// Package virtualnode is a node agent on the interfaces of kri, small enough to
// read: it registers Node, Lease and CSINode, takes the pods that the scheduler
// binds to it, mounts their CSI volumes through the driver's node service, and
// runs their containers as processes of the machine. It authenticates as
// system:node:<name> and needs no permission beyond a kubelet's.
//
// Package agent talks to the API server; nodeProvider and podProvider here are its providers.
//
// docs/development/virtualnode.md lists what a pod may use.
package virtualnode
