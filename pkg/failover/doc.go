// Package failover plans which pods leave which nodes. It turns node states and health verdicts into a plan for each
// failing node, which hacontroller and the machine fence carry out. It writes nothing to the cluster but events.
//
// The rule in internal/moving/move chooses a way for each pod of a failing node, or a reason why the pod stays. The
// unit of a move is the closure: the pods that use the failing volume and may leave, their volumes, the
// other pods there that use those and may leave, and so on. Missing information never causes a move.
//
// A failure goes through these files:
//
//	controller.go   plans again when a verdict or a relevant object (handlers.go) changes
//	caches.go       reads the informers' caches into an immutable Snapshot, which view.go and failure.go interpret
//	plan.go         makePlan, a pure function, does the rest, the oldest failure first (order.go)
//	limits.go       describes the cluster to internal/moving/budget, with the nodes that count (counting.go)
//	storage.go      finds out whether the storage of a failing volume works on another node
//	node.go         is the plan of one node: its state, its fence, its pods and their moves
//	ladder.go       escalates from its storage fences to the machine fence
//	ways.go         applies the rule to those pods, with the facts of reader.go and disks.go
//	verdict.go      lets only a confirmed failure call for a move
//	destination.go  keeps the pods that no other node can run (podgroup.go)
//	closure.go      finds the pods and volumes that move together
//	steps.go        lists the checks of a move: stall.go, pauses.go, volumes.go, leftover.go, holds.go and the limits
//	mounts.go       replaces those checks for pods that cannot mount, which usually stay (mounttimeout.go)
//	fences.go       orders a machine off, once the fences of sidecars.go have timed out
//	reboot.go       offers the machine fence a node that still fails after a storage fence
//	outlook.go      finds what lies behind the first obstacle of a move, for status
//	targets.go      hands the plan to hacontroller
//	troubles.go     publishes one record for each troubled node, which all other controllers read
//	events.go       reports refusals and delays
//
// forecast.go continues a plan with the assumed state of one node, for ha-sidecar status.
//
// Decision and Memory are views of the plan and the limits, derived in compat.go. Memory is not persisted: a new
// leader starts with a hold-off instead.
package failover
