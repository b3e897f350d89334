// Package hacontroller moves pods off storage that has failed. It receives the
// name of a PersistentVolume whose current user cannot write, and removes that
// user: the pods on the failing node, then the VolumeAttachments, so that
// Kubernetes starts the pods where the volume works. Of the controllers beside a CSI
// driver it is the only one that destroys anything.
//
// It works in one of two ways.
//
// Standalone, given nothing but a client and a channel, it relies on its sender:
// the pods that use the volume on the attachment's node are deleted, then the
// attachment. It does not keep new pods off that node. Cordon the node before you
// send the name, or the pod may come back to it:
//
//	hac := hacontroller.NewHAController("storage-ha", client, failing)
//	err := hac.Run(ctx)
//
// With WithTargets, a name is only a request, and the Targeter has the closure to move. One
// name's way through the files: controller.go receives it and queues its node; operation.go
// turns the node's requests and fence records into operations; live.go reads their objects from
// the API server; decide.go, which is pure, chooses the next step of each; reconcile.go takes
// those steps. Each is idempotent, and checks the lease and the UIDs again:
//
//	hold.go          a NoSchedule taint and an annotation keep new pods off the node
//	evict.go         the node responds: the pods are evicted, and the kubelet unmounts
//	fence.go         it does not, or the pods stay: the plan is recorded on every
//	                 VolumeAttachment, and from there on there is no way back. The hold names
//	                 the volumes as fenced, and the Fencer revokes the node's access to all
//	remove.go        the pods are marked Failed and deleted with grace period 0; once a live
//	                 read shows them gone, the VolumeAttachments are deleted
//	outofservice.go  a taint makes kube-controller-manager notice the detach at once
//	unhold.go        the hold comes off once the volume has recovered and, after a fence, the
//	                 node is clean
//
// Between two reconciles only the times of attempts are kept (progress.go), so a new leader
// continues from the API server's objects alone.
package hacontroller
