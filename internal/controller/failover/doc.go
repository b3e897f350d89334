// Package failover decides which pods leave a failing node, and whether they are evicted or fenced. It carries out
// nothing: pkg/hacontroller and the power fence follow its plan. It writes only events to the cluster.
//
// When internal/controller/health confirms that a volume fails on a node, the Controller takes a Snapshot of the cluster and plans:
//
//  1. It chooses for each pod of the node whether it would be evicted, be fenced, or stay (internal/moving/move).
//  2. It finds the closure: the pods that use the volume and may leave, their other volumes, the other pods of the
//     node that use those, and so on. A closure moves as a whole.
//  3. It checks that the move is safe, that another node can run the pods, and that the limits allow it.
//  4. It hands the move to pkg/hacontroller, or reports why the pods stay.
//
// Missing information never causes a move. At -v=4, each plan logs every reason why pods have not moved yet.
//
// These are the files on that way:
//
//	controller.go   plans again when a verdict or a relevant object (handlers.go) changes
//	caches.go       reads the informers' caches into an immutable Snapshot, which view.go and failure.go interpret
//	plan.go         makePlan, a pure function, does the rest, the oldest failure first (order.go)
//	limits.go       describes the cluster to internal/moving/budget, with the nodes that count (counting.go, paths.go)
//	storage.go      finds out whether the storage of a failing volume works on another node
//	node.go         is the plan of one node: its state, its fence, its pods and their moves
//	escalation.go   escalates from its storage fences to the machine fence
//	halted.go       needs no fence for the platform's own disks, if the platform reports the machine as stopped
//	ways.go         applies the rule to those pods, with the facts of reader.go and disks.go
//	vetoes.go       keeps a fence of the whole node from the pods that veto it
//	verdict.go      lets only a confirmed failure call for a move
//	destination.go  keeps the pods that no other node can run (podgroup.go)
//	closure.go      finds the pods and volumes that move together
//	steps.go        lists the checks of a move: stall.go, pauses.go, volumes.go, leftover.go, holds.go and the limits
//	mounts.go       replaces those checks for pods that cannot mount, which usually stay (mounttimeout.go)
//	fences.go       orders a machine off, once the fences of sidecars.go have timed out
//	lostwrites.go   uses no fence that would lose acknowledged writes
//	reboot.go       offers the machine fence a node that still fails after a storage fence
//	outlook.go      finds what lies behind the first obstacle of a move, for status
//	targets.go      hands the plan to hacontroller
//	troubles.go     publishes one record for each troubled node, which all other controllers read
//	events.go       reports refusals and delays, which log.go logs
//
// forecast.go continues a plan with the assumed state of one node, for ha-sidecar status.
//
// Decision and Memory are views of the plan and the limits, derived in compat.go. Memory is not persisted: a new
// leader starts with a hold-off instead.
package failover
