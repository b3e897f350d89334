package move

import "cmp"

// Effect is what a reason does to a move. Its values are those of the label action of the metrics.
type Effect string

// The effects, from the weakest to the strongest.
const (
	Permits Effect = "move"
	Delays  Effect = "wait"
	Refuses Effect = "refuse"
	Reports Effect = "report"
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
	RestartPod
)

// Row has all that depends on a reason. Events, status and docs/reference/reasons.md are made from the rows.
type Row struct {
	Reason Reason
	Effect Effect
	// Deadline is zero unless the reason delays.
	Deadline Deadline
	// EndsIfOff is true if confirm-off ends the outage. Kubernetes empties a tainted node whatever our limits.
	EndsIfOff bool
	// AwaitsReturn is true if the wait gives a machine time to come back, so that no remedy hurries to declare it off.
	AwaitsReturn bool
	// Action is the step of the remedy that a command can do, or zero.
	Action Action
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
	return Row{Reason: r, Effect: Refuses, Meaning: string(r)}
}

// Deadline returns how a wait ends.
func (r Reason) Deadline() Deadline { return r.Row().Deadline }

// Forecast returns the reason's row for a failure that has not happened. Its remedy restores the protection.
func (r Reason) Forecast() Row {
	row := r.Row()
	row.Meaning = cmp.Or(row.Risk, row.Meaning)
	row.Remedy = cmp.Or(row.Prevention, row.Remedy)
	return row
}
