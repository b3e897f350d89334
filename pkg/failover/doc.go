// Package failover decides which pods to move off failing volumes. It turns health verdicts into
// names of PersistentVolumes, which hacontroller acts on. It writes nothing to the cluster but events.
//
// The rule in internal/move chooses a way for each pod of a failing node, or says why the pod stays. The
// unit of a move is the closure: the pods that use the failing volume and may leave, their volumes, the
// other pods there that use those and may leave, and so on. Missing information never causes a move. A
// failed node arrives as one verdict for each of its volumes.
//
// A verdict goes through these files:
//
//	controller.go   reconciles when a verdict or a relevant object (handlers.go) changes
//	snapshot.go     reads the informers' caches into an immutable Snapshot
//	decide.go       Decide, a pure function, applies the checks that checkMove lists
//	view.go         resolves the pods and attachments of a node
//	ways.go         applies the rule to those pods
//	destination.go  keeps the pods that no other node can run
//	closure.go      finds the pods and volumes that move together
//	stall.go        waits while I/O only hangs, since the storage may ride that out
//	volumes.go      checks the closure's volumes
//	limits.go       applies the rate and the workload's backoff, in the order of order.go
//	breaker.go      stops moves during a mass failure, and resumes them with trials
//	holds.go        limits the held nodes, and gives up a hold that takes a pod's last node
//	power.go        says when a failed node's machine should be switched off
//	decision.go     is the result: an action, with the reasons for and against it
//	events.go       reports refusals and delays
//
// forecast.go continues a decision with failures that have not happened, for ha-sidecar status.
//
// The decision is the plan. The controller sends a name to wake hacontroller, which reads the plan of a
// node with TargetsOn.
//
// The state of the limits is in Memory, which each decision hands to the next. It is not
// persisted: a new leader starts with a hold-off instead.
package failover
