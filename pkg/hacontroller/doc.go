// Package hacontroller moves pods off failed storage. It receives the name of a PersistentVolume
// whose pods cannot write. It removes those pods and then the VolumeAttachments, so that Kubernetes
// starts the pods on a node where the volume works. No other controller beside a CSI driver
// deletes pods or VolumeAttachments.
//
// In standalone mode (standalone.go) it needs only a client and a channel, and trusts the sender.
// It deletes the pods that use the volume on the attachment's node, then the attachment. It does
// not keep new pods off that node, so cordon the node before you send the name:
//
//	hac := hacontroller.NewHAController("storage-ha", client, failing)
//	err := hac.Run(ctx)
//
// With WithTargets, a name only wakes the controller, and the Targeter supplies the closures to move. A
// name goes through these files:
//
//	controller.go  receives the name and queues its node
//	reconcile.go   runs everything below for that node
//	operation.go   turns the node's plan and fence records into operations
//	live.go        reads their objects from the API server; internal/node/nodestate says where the node stands
//	rule.go        applies the rule of internal/moving/move to those objects
//	decide.go      chooses the next step of each operation
//	hold.go        keeps new pods off the node with the taint and the record of internal/moving/hold
//	losthold.go    restores that hold on a Node that was deleted and has registered again
//	evict.go       evicts the pods if the node responds; the kubelet then unmounts
//	stopfirst.go   stops a pod by a deadline instead, if its ReplicaSet would start a second writer
//	fence.go       otherwise, or if the pods do not stop, records the plan on every VolumeAttachment,
//	               which commits the operation, and has the Fencer revoke the node's access; a machine
//	               that is off only waives a fence that fails or does not answer
//	fencers.go     finds the fence of an attachment; no other file knows the kinds of fence
//	remove.go      force-deletes the pods and, once a live read shows them gone, the attachments
//	pin.go         releases the attachments that a PinningFencer has deleted before the pods
//	podname.go     keeps a pod while Kubernetes is deleting it by name, which would hit its successor
//	inuse.go       makes kube-controller-manager notice the detach
//	release.go     lifts the fence and releases the hold, when the rule of internal/moving/hold allows it
//	status.go      describes the operations, and records the finished ones
//
// Every step is idempotent, and checks the lease and the UIDs again. Only the state of retries is
// kept in memory (progress.go), so a new leader resumes from the API server's objects.
package hacontroller
