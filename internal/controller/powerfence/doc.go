// Package powerfence switches off the machine of a failed node, so that its pods can start elsewhere with
// any CSI driver. It runs the built-in agents, those of ClusterLabs, or any program with their contract.
//
// A failed node passes through it in these steps:
//
//  1. The Planner names the node, because a pod is freed once its machine is off (controller.go, reconcile.go).
//  2. The Controller checks that the machine may be switched off: its power device is trusted, the hourly limit allows it,
//     and neither the control plane nor local data would be lost (obstacles.go).
//  3. It records the fence on the Node, switches the machine off, verifies that, and taints the Node out-of-service
//     (off.go). The taint is the only result: Kubernetes and every ha-sidecar act on it.
//  4. Once the pods and volumes have left (empty.go), it switches the machine on. It removes the taint when the node
//     reports a new boot (on.go).
//
// A machine that is off already (readoff.go), or whose node is cordoned (cordon.go), only has its power read. If a node
// keeps running after its machine was reported off, all power fencing stops (stop.go).
//
// internal/fence/power has the power file, and the methods by which it switches each machine. A method is proven once it
// is known to switch the node's own machine. Either its built-in agent names that machine (identify.go), or
// it has passed ha-sidecar power test. internal/fence/powerproof has that evidence, and trust.go applies it.
package powerfence
