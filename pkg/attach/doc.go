// Package attach reconciles the VolumeAttachments of one CSI driver by calling
// ControllerPublishVolume and ControllerUnpublishVolume. It replaces external-attacher, and uses the
// same finalizer and node ID annotation.
//
// A single-node volume is never published to a second node while the first may still have it, even
// after a timeout, a restart or a change of leader. To that end the controller writes an intent (its
// finalizer and the node ID) before each publish, and commits (status.attached) afterwards. A new
// leader rebuilds its state from these two.
//
// The path of one VolumeAttachment:
//
//  1. handlers.go gets the informer event, and source.go resolves it to a key: a volume on a node.
//  2. ledger.go records it, world.go updates the desired state, and queue.go queues the key.
//  3. reconcile.go asks lock.go for the next step. The pure function Decide in transition.go chooses it.
//  4. publish.go builds the request (request.go), protects the PersistentVolume (pv.go), writes the
//     intent (patch.go), calls the driver, and commits (status.go).
//  5. After the deletion, unpublish.go calls the driver, with the reason from reason.go, and removes the finalizer.
//     It may first have to wait for abandoned calls (late.go) or for an unmount (manualdetach.go).
//
// Outside that path, fence.go unpublishes for a failover, compare.go and orphans.go check the ledger
// against the driver's list, foreign.go detects a second attacher, and drain.go shuts down.
package attach
