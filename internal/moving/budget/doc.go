// Package budget has the limits: it decides whether a move or a fence that is safe may happen now. When many nodes fail
// at once, the cause is probably not in the nodes, and moving their pods would do harm. It reads no object and no clock.
//
// For each plan, Observe opens a Budget from the last plan's Ledger and an Observation of the cluster. A move is a
// Request. It must pass the Check methods. Charge then counts it once against the limits, and Begin notes that it is
// carried out. Close returns the Ledger for the next plan.
//
//	budget.go    Observe opens the Budget of one decision, and Close returns the Ledger for the next
//	domain.go    the nodes whose failures count together, their limit, and the majority that must work
//	waves.go     which failures come together, and for which volumes they count
//	breaker.go   the states of a circuit breaker
//	circuits.go  stops the moves during a mass failure
//	trials.go    resumes them, a few at a time and the lowest ordinal first
//	held.go      limits the held nodes
//	rate.go      limits the pods per minute, and backs off a workload that keeps failing
//	grants.go    charges a move once, however often it is decided
//	machines.go  applies the limit to switching machines off
//	offs.go      limits the power-offs in an hour
//
// The methods whose names begin with Check change nothing.
package budget
