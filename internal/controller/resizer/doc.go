// Package resizer expands volumes and applies VolumeAttributesClasses, in place of external-resizer. It keeps all
// progress in the claim's status, as that does, so either can finish what the other has begun.
//
// A claim that asks for more storage takes these steps (expand.go):
//
//  1. nextSize chooses the size. That of a call that may still be running is kept (decide.go, docs/adr/0039).
//  2. The expansion waits while the volume is moved off a failed node, and while it is in use if the driver has
//     refused it for that (turn.go). It also waits after a node has refused it (noderefusal.go).
//  3. The size is recorded in the claim's status. The write fails if the cached claim is stale.
//  4. The driver is called, unless it expands only on the node.
//  5. The PersistentVolume gets the new capacity. Then the claim gets it too, or is handed to the kubelet.
//
// A change of class takes the same steps, without the kubelet (modify.go). The two have separate workers, because some
// drivers merge an expansion and a modification that arrive together.
package resizer
