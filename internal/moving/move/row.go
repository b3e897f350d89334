package move

import (
	"cmp"
	"time"
)

// Effect is what a reason does to a move. Its values are those of failover.Action.
type Effect string

// The effects, from the weakest to the strongest.
const (
	Permits Effect = "move"
	Delays  Effect = "wait"
	Refuses Effect = "refuse"
	Reports Effect = "report"
)

// Paging defines when a pod that is down for a reason needs a person. Every outage does after LongOutage.
type Paging string

// LongOutage is the longest time for which a failure keeps a pod down without a page.
const LongOutage = 10 * time.Minute

const (
	// Never is for a reason that keeps no pod down.
	Never Paging = "never"
	// AtOnce is for a refusal. Its finding may give it a short time to end by itself.
	AtOnce Paging = "at once"
	// WithLateFence is for a wait that takes seconds if all is well. Neither a new step nor a new leader resets its time.
	WithLateFence Paging = "90s after the failure"
	// WithLateMove is for the other steps of a move.
	WithLateMove Paging = "3m after the failure"
	// AtDeadline is for a wait that may take long, because a user has chosen that, or the pod or an autoscaler is at work.
	AtDeadline Paging = "at its deadline"
	// AfterLimit is AtDeadline for one of our limits. Status shows from the start how a user can go past it.
	AfterLimit Paging = "at its deadline, or when a moved pod fails again"
)

// Action is a step of a remedy that status turns into a command, or withholds.
type Action int

// The actions.
const (
	DeletePod Action = iota + 1
	Uncordon
	Resume
	Reboot
	AddNode
)

// Row has all that depends on a reason. Events, status, the pager and docs/reference/reasons.md are made from the rows.
type Row struct {
	Reason Reason
	Effect Effect
	Pages  Paging
	// Deadline is zero unless the reason delays.
	Deadline Deadline
	// EndsIfOff is true if confirm-off ends the outage. Kubernetes empties a tainted node whatever our limits.
	EndsIfOff bool
	Action    Action
	// EventAtOnce is true for a wait whose event is not held back for a minute.
	EventAtOnce bool
	// Meaning describes an outage, and Remedy ends it.
	Meaning, Remedy string
	// Risk and Prevention replace those two in a forecast, where to stop a pod or a node would cause an outage.
	Risk, Prevention string
}

var rowsByReason = func() map[Reason]Row {
	byReason := map[Reason]Row{}
	for _, row := range rows {
		byReason[row.Reason] = row
	}
	return byReason
}()

// Row returns the reason's row. That of an unknown reason refuses.
func (r Reason) Row() Row {
	if row, ok := rowsByReason[r]; ok {
		return row
	}
	return Row{Reason: r, Effect: Refuses, Pages: AtOnce, Meaning: string(r)}
}

// Deadline returns how a wait ends.
func (r Reason) Deadline() Deadline { return r.Row().Deadline }

// Forecast returns the reason's row for a failure that has not happened. Its remedy restores the protection.
func (r Reason) Forecast() Row {
	row := r.Row()
	row.Meaning, row.Remedy = cmp.Or(row.Risk, row.Meaning), cmp.Or(row.Prevention, row.Remedy)
	return row
}
