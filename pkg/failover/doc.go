// Package failover decides which pods to move off failing volumes. It turns health verdicts into
// names of PersistentVolumes, which hacontroller acts on. It writes nothing to the cluster but events.
//
// The unit of a move is the closure: the pods that use the volume on the failing node, all volumes
// of those pods, all pods there that use those volumes, and so on. One pod that must stay, or one
// writable volume that cannot be fenced, vetoes the whole closure. Missing information never causes
// a move. A failed node arrives as one verdict for each of its volumes.
//
// A verdict goes through these files:
//
//	controller.go   reconciles when a verdict or a relevant object (handlers.go) changes
//	snapshot.go     reads the informers' caches into an immutable Snapshot
//	decide.go       Decide, a pure function, applies the rules that checkMove lists
//	closure.go      finds the pods and volumes that must move together
//	stall.go        waits while I/O only hangs, since the storage may ride that out
//	scope.go        checks that each of them may be moved
//	destination.go  checks that another node can run the pods
//	limits.go       applies the limit on held nodes, the rate and the workload's backoff
//	order.go        decides which pods the limits admit first
//	breaker.go      stops moves during a mass failure, and resumes them with trials
//	decision.go     is the result: an action, with the reasons for and against it
//	events.go       reports refusals and delays
//
// The controller then sends the name, and serves Targets from the same decision.
//
// The state of the limits is in Memory, which each decision hands to the next. It is not
// persisted: a new leader starts with a hold-off instead.
package failover
