// Package health finds out which volumes cannot be used from which nodes, and how sure that is. It moves no pods:
// internal/controller/failover acts on its verdicts.
//
// A reading is one report about a volume. It becomes a confirmed verdict only once it has lasted, and has been checked,
// because a false one would evict a pod that works.
//
// Readings come from:
//   - the controller plugin, which is polled (sweep.go)
//   - Pod.status.volumeStatuses and CSINode.status.storageHealth, which kubelets write on change
//     (sources.go, backends.go)
//   - the node monitors' reports (nodereports.go)
//   - FailedMount and FailedMapVolume events of pods that wait for their volumes (mounts.go)
//   - nodes that stop responding, whose volumes count as inaccessible from them (nodes.go)
//
// Consecutive sweeps confirm a polled reading. A reading that is stored in an API object is confirmed
// by its age on the local clock and by a live read. The node must also renew its Lease, because a dead
// kubelet leaves its last status behind.
//
// When a pod reports a failing volume:
//   - handlers.go queues the pod for the event loop in monitor.go.
//   - reconcile.go passes the pod's readings to the tracker, a state machine without clock, client or
//     goroutine (tracker.go), which keeps them as observations (observation.go).
//   - After Config.ConfirmAfter, check.go reads the pod live, and confirm.go confirms the observation.
//   - snapshot.go publishes the verdict, and events.go records an event on the claim.
//   - When the pod or the VolumeAttachment is gone, suspicion.go keeps the node suspect for a while.
//
// claimstatus.go copies the controller plugin's conditions to the claims. restore.go rebuilds the
// previous leader's state.
package health
