// Package failover runs the planner of internal/plan, and publishes each plan. It carries out nothing: pkg/hacontroller
// and the power fence follow the plan. It writes only events to the cluster.
//
// When internal/controller/health confirms that a node or a volume has failed, that goes through these files:
//
//	controller.go  plans again when a verdict or a relevant object (handlers.go) changes
//	caches.go      reads the informers' caches into a plan.Snapshot; objects.go reads the rest on demand
//	targets.go     wakes hacontroller, and answers it and the power fence from the last plan
//	events.go      reports refusals and delays, which log.go logs and debugpage.go shows
//	failures.go    has the gauges of the nodes that are down and of the last moves
//
// At -v=4, each plan logs every reason why pods have not moved yet. The planner's memory is not stored: a new leader
// starts with a hold-off instead.
package failover
