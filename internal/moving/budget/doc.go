// Package budget decides whether a move or a fence that is safe may happen now. It reads no object and no clock.
//
//	budget.go    Observe opens the Budget of one decision, and Close returns the Ledger for the next
//	domain.go    the nodes whose failures count together, their limit, and the majority that must work
//	breaker.go   the states of a circuit breaker
//	circuits.go  stops the moves of a driver during its mass failure
//	trials.go    resumes them, a few at a time and the lowest ordinal first
//	held.go      limits the held nodes
//	rate.go      limits the pods per minute, and backs off a workload that keeps failing
//	grants.go    charges a move once, however often it is decided
//	machines.go  the stricter limit on switching machines off
//	offs.go      limits the power-offs in an hour
//
// The methods whose names begin with Check change nothing.
package budget
